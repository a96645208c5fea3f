// Package proctree finds the descendants of a process. It relies on /proc and returns no results on
// systems other than Linux.
package proctree

import "github.com/prometheus/procfs"

// Of returns a process, followed by its descendants. It reads the status of every process on the machine,
// which takes milliseconds.
func Of(pid int) []procfs.Proc {
	root, err := procfs.NewProc(pid)
	if err != nil {
		return nil
	}
	children := map[int][]procfs.Proc{}
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if stat, err := p.Stat(); err == nil && p.PID != pid {
			children[stat.PPID] = append(children[stat.PPID], p)
		}
	}
	found := []procfs.Proc{root}
	for n := 0; n < len(found); n++ {
		found = append(found, children[found[n].PID]...)
	}
	return found
}
