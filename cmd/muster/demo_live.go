package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/musterhq/muster/cmd/muster/demo"
)

const (
	restartDelay    = 10 * time.Second // long enough to see the dead node in the dashboard
	refreshInterval = 200 * time.Millisecond
	statsWindow     = 3 * time.Second
	plainInterval   = 5 * time.Second // between two status lines without a terminal

	keyHelp      = "k kill the leader   p pause an instance   r bring it back   q quit"
	ctrlC, ctrlD = 3, 4
	clearLine    = "\r\x1b[K"
)

// liveDemo is muster demo without a script.
type liveDemo struct {
	cluster *demo.Cluster
	samples *demo.Samples
	screen  *screen

	leader    *demo.Node               // the last known one
	restartAt map[*demo.Node]time.Time // has the nodes that have exited and are not ready again
}

// runLiveDemo handles keys and updates the status line until the user quits or ctx ends.
func (p *program) runLiveDemo(ctx context.Context, cluster *demo.Cluster, samples *demo.Samples) error {
	d := liveDemo{
		cluster: cluster, samples: samples, screen: openScreen(os.Stdin, p.stdout),
		leader: cluster.Leader(ctx), restartAt: map[*demo.Node]time.Time{},
	}
	defer d.screen.close()
	d.printBox()
	ticker := time.NewTicker(refreshInterval)
	defer ticker.Stop()
	for quit := false; !quit; {
		select {
		case key := <-d.screen.keys:
			quit = d.handleKey(ctx, key)
		case <-ticker.C:
			if err := d.refresh(ctx); err != nil {
				return err
			}
		case <-ctx.Done():
			quit = true
		}
	}
	samples.StopCalls()
	stats := samples.Stats(statsWindow)
	d.eventf("Stopped after %s, of which %d failed.", countOf(stats.Calls, "call"), stats.Failed)
	if stats.LastError != nil {
		d.eventf("The last error: %v", stats.LastError)
	}
	return nil
}

func (d *liveDemo) printBox() {
	urls := urlsOf(d.cluster.Nodes)
	lines := []string{
		"Muster demo: storefront calls orders, and orders calls payments",
		"",
		"Dashboard  " + urls[0] + "/ui/",
		"Discover   curl " + urls[0] + "/v1/services/payments",
		"Check      muster doctor --addr " + urls[0],
		"Nodes      " + strings.ReplaceAll(strings.Join(urls, "  "), "http://", ""),
		"Logs       " + d.cluster.Dir,
		"",
		keyHelp,
	}
	width := 0
	for _, line := range lines {
		width = max(width, utf8.RuneCountInString(line))
	}
	d.screen.println("┌" + strings.Repeat("─", width+2) + "┐")
	for _, line := range lines {
		d.screen.println(fmt.Sprintf("│ %-*s │", width, line))
	}
	d.screen.println("└" + strings.Repeat("─", width+2) + "┘")
}

func (d *liveDemo) eventf(format string, args ...any) {
	d.screen.println(time.Now().Format(time.TimeOnly) + "  " + fmt.Sprintf(format, args...))
}

func (d *liveDemo) handleKey(ctx context.Context, key rune) (quit bool) {
	switch unicode.ToLower(key) {
	case 'k':
		d.killLeader(ctx)
	case 'p':
		if id, ok := d.samples.Pause(); ok {
			d.eventf("Paused %s. Calls move to other instances. Press r to resume.", id)
		} else {
			d.eventf("%s is still paused. Press r first.", id)
		}
	case 'r':
		if id := d.samples.Resume(); id != "" {
			d.eventf("Resumed %s.", id)
		} else if len(d.restartAt) == 0 {
			d.eventf("No instance is paused, and all nodes are running.")
		}
		for n := range d.restartAt {
			d.restartAt[n] = time.Now()
		}
	case 'h', '?':
		d.screen.println(keyHelp)
	case 'q', ctrlC, ctrlD:
		return true
	}
	return false
}

func (d *liveDemo) killLeader(ctx context.Context) {
	killed := d.cluster.KillLeader(ctx)
	if killed == nil {
		d.eventf("Wait until all nodes are ready: the quorum needs two of the three.")
		return
	}
	d.leader, d.restartAt[killed] = nil, time.Now().Add(restartDelay)
	d.eventf("Killed the leader %s with SIGKILL. It restarts in %s.", killed.Name, restartDelay)
	if killed == d.cluster.Nodes[0] {
		d.eventf("Until then, use the dashboard at %s/ui/", d.cluster.Nodes[1].URL())
	}
}

// refresh restarts nodes, reports changes and updates the status line.
func (d *liveDemo) refresh(ctx context.Context) error {
	for _, n := range d.cluster.Nodes {
		restartAt, down := d.restartAt[n]
		switch running := n.Running(); {
		case !running && !down:
			d.restartAt[n] = time.Now().Add(restartDelay)
			d.eventf("%s has exited. It restarts in %s.", n.Name, restartDelay)
		case !running && time.Now().After(restartAt):
			d.restartAt[n] = time.Now().Add(restartDelay) // in case it exits again
			d.eventf("Restarting %s.", n.Name)
			if err := d.cluster.StartNode(n); err != nil {
				return err
			}
		case running && down && n.Ready(ctx):
			delete(d.restartAt, n)
			d.eventf("%s is back and has caught up.", n.Name)
		}
	}
	leaderText := "no leader"
	if leader := d.cluster.Leader(ctx); leader != nil {
		if leader != d.leader {
			d.eventf("%s is the new leader.", leader.Name)
		}
		d.leader, leaderText = leader, "leader "+leader.Name
	}
	d.screen.setStatus(fmt.Sprintf("%s   %s   %d of %d nodes",
		statsLine(d.samples.Stats(statsWindow)), leaderText, demoNodes-len(d.restartAt), demoNodes))
	return nil
}

// screen prints lines and a status, and reads keys. In a terminal, the status is the last line and is updated in place.
// Otherwise it is printed at intervals.
type screen struct {
	out  io.Writer
	keys chan rune

	input      int         // file descriptor
	saved      *term.State // the mode of the terminal before; nil without a terminal
	lastStatus time.Time
}

func openScreen(in *os.File, out io.Writer) *screen {
	s := &screen{out: out, keys: make(chan rune), input: int(in.Fd())}
	if group, err := unix.IoctlGetInt(s.input, unix.TIOCGPGRP); err == nil && group != unix.Getpgrp() {
		return s // A background job would be stopped if it read from the terminal.
	}
	if file, ok := out.(*os.File); ok && term.IsTerminal(int(file.Fd())) && os.Getenv("TERM") != "dumb" {
		s.saved, _ = term.MakeRaw(s.input) // It fails if the input is not a terminal.
	}
	go func() { // A read of the standard input can't be cancelled, so this goroutine may end only with the process.
		reader := bufio.NewReader(in)
		for {
			key, _, err := reader.ReadRune()
			if err != nil {
				return
			}
			s.keys <- key
		}
	}()
	return s
}

func (s *screen) println(line string) {
	if s.saved != nil {
		line = clearLine + line + "\r"
	}
	fmt.Fprintln(s.out, line)
}

func (s *screen) setStatus(status string) {
	if s.saved == nil {
		if time.Since(s.lastStatus) >= plainInterval {
			s.lastStatus = time.Now()
			s.println(status)
		}
		return
	}
	if width, _, err := term.GetSize(s.input); err == nil && width > 0 {
		status = status[:min(len(status), width-1)] // A wrapped line could not be cleared.
	}
	fmt.Fprint(s.out, clearLine+status)
}

func (s *screen) close() {
	if s.saved != nil {
		fmt.Fprint(s.out, clearLine)
		_ = term.Restore(s.input, s.saved)
	}
}
