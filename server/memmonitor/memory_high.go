package memmonitor

import (
	"io/fs"
	"path"
	"strconv"
	"strings"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// belowMemoryHigh limits the available memory to the lowest memory.high of the process's cgroup and
// its ancestors. That is what systemd's MemoryHigh= sets. The kernel does not kill a process above
// it, but slows it down so much that a node misses its heartbeats. Only cgroup v2 has this limit.
func belowMemoryHigh(root fs.FS, available memlimit.Provider) memlimit.Provider {
	return func() (uint64, error) {
		limit, err := available()
		if err != nil {
			return 0, err
		}
		for group := ownCgroup(root); group != ""; group, _, _ = strings.CutLast(group, "/") {
			// The file is missing without the memory controller, and has "max" without a limit.
			text, _ := fs.ReadFile(root, path.Join("sys/fs", group, "memory.high"))
			if high, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil {
				limit = min(limit, high)
			}
		}
		return limit, nil
	}
}

// ownCgroup returns the directory of the process's cgroup below /sys/fs, such as
// /cgroup/system.slice/muster.service, or "" if the system has no cgroup v2.
func ownCgroup(root fs.FS) string {
	text, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(text)) {
		if group, ok := strings.CutPrefix(line, "0::"); ok {
			return "/cgroup" + strings.TrimSuffix(group, "\n")
		}
	}
	return ""
}
