package demo

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/tracing"
)

const (
	restartDelay    = 10 * time.Second // long enough to see the dead node in the dashboard
	refreshInterval = 200 * time.Millisecond

	// maxRetryAge is how long the key t shows the last trace with a retry instead of the very last
	// trace.
	maxRetryAge = time.Minute

	keyHelp        = "k kill leader  p pause instance  f fail with 500  r repair  t trace  q quit"
	rolloutKeyHelp = "g roll out a good version  b roll out a bad version"

	// A terminal in raw mode sends these characters for Ctrl-C and Ctrl-D.
	ctrlC = 3
	ctrlD = 4
)

// liveDemo handles the keys and the screen of muster demo.
type liveDemo struct {
	cluster *Cluster
	samples *Samples
	screen  *screen

	leader    *Node               // the last known one
	restartAt map[*Node]time.Time // has the nodes that have exited and are not ready again

	releasing    string // the version that is being rolled out, or ""
	rolloutEnded chan error
}

// RunLive handles keys and updates the status line until the user quits or ctx ends.
// ingress is the host:port of [StartIngress].
func RunLive(ctx context.Context, cluster *Cluster, samples *Samples, ingress string, out io.Writer) error {
	d := liveDemo{
		cluster:      cluster,
		samples:      samples,
		screen:       openScreen(os.Stdin, out),
		leader:       cluster.Leader(ctx),
		restartAt:    map[*Node]time.Time{},
		rolloutEnded: make(chan error, 1),
	}
	defer d.screen.close()
	tracing.LogErrors(slog.New(slog.NewTextHandler(d.screen, nil)))
	d.printBox(ingress)

	ticker := time.NewTicker(refreshInterval)
	defer ticker.Stop()
	for quit := false; !quit; {
		select {
		case key := <-d.screen.keys:
			quit = d.handleKey(ctx, key)
		case err := <-d.rolloutEnded:
			d.endRollout(ctx, err)
		case <-ticker.C:
			if err := d.refresh(ctx); err != nil {
				return err
			}
		case <-ctx.Done():
			quit = true
		}
	}

	samples.StopCalls()
	stats := samples.Stats()
	d.eventf("Stopped after %d calls; %d failed.", stats.Calls, stats.Failed)
	if stats.LastError != nil {
		d.eventf("Last error: %v", stats.LastError)
	}
	return nil
}

func (d *liveDemo) printBox(ingress string) {
	urls := d.cluster.URLs()
	lines := []string{
		"Muster demo: a shop made up of eight services that call each other",
		"",
		"Dashboard  " + urls[0] + "/ui/",
		"Shop       http://" + ingress + "/",
		"Discover   curl " + urls[0] + "/v1/services/payments",
		"DNS        " + DigCommand(d.cluster.Nodes[0].DNS, "payments"),
		"Diagnose   muster doctor --addr " + urls[0],
		"Nodes      " + strings.ReplaceAll(strings.Join(urls, "  "), "http://", ""),
		"Logs       " + d.cluster.Dir,
		"",
		keyHelp,
		rolloutKeyHelp,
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
			d.eventf("Paused %s. Traffic is shifting to other instances. Press r to resume.", id)
		} else {
			d.eventf("%s is still paused. Press r first.", id)
		}
	case 'f':
		if id, ok := d.samples.Fail(); ok {
			d.eventf("%s is now failing with status 500 but still passes its health check.", id)
			d.eventf("Find it with 'muster calls payments' or the dashboard. Press r to repair it.")
		} else {
			d.eventf("%s is still failing. Press r first.", id)
		}
	case 'r':
		d.repair()
	case 'g':
		d.startRollout(ctx, false)
	case 'b':
		d.startRollout(ctx, true)
	case 't':
		d.printTrace()
	case 'h', '?':
		d.screen.println(keyHelp)
		d.screen.println(rolloutKeyHelp)
	case 'q', ctrlC, ctrlD:
		return true
	}
	return false
}

func (d *liveDemo) startRollout(ctx context.Context, bad bool) {
	if d.releasing != "" {
		d.eventf("The rollout of %s is still running.", d.releasing)
		return
	}
	changed, err := d.samples.EnableRollouts(ctx)
	if err != nil {
		d.eventf("Failed to enable automatic rollouts: %s", cli.ErrorMessage(err))
		return
	} else if changed {
		d.eventf("Ran 'muster rollout enable payments --duration %s'.", rolloutDuration)
	}

	version, err := d.samples.StartVersion(ctx, bad)
	d.releasing = version
	if err != nil {
		d.endRollout(ctx, fmt.Errorf("failed to start payments %s: %w", version, err))
		return
	}
	d.eventf("Started %d instances of payments %s. Muster starts the rollout automatically.", newInstances, version)
	if bad {
		d.eventf("This version is bad: it passes its health checks, but 20%% of calls to it fail.")
	}
	d.eventf("Watch it at %s/ui/#/services/payments", d.cluster.Nodes[0].URL())

	// If the user quits during the rollout, this goroutine ends with the process.
	go func() { d.rolloutEnded <- d.samples.AwaitVerdict(context.WithoutCancel(ctx), version, d.printEvents) }()
}

// printEvents prints each line of a text as an event.
func (d *liveDemo) printEvents(text string) {
	for line := range strings.Lines(text) {
		d.eventf("%s", strings.TrimSuffix(line, "\n"))
	}
}

// endRollout does the work of a deploy tool. It stops the new version after an error, and otherwise
// the old ones.
func (d *liveDemo) endRollout(ctx context.Context, err error) {
	if err != nil {
		d.printEvents(err.Error())
		d.samples.StopVersions(ctx, func(version string) bool { return version == d.releasing })
		d.eventf("Stopped the instances of %s.", d.releasing)
	} else {
		d.samples.StopVersions(ctx, func(version string) bool { return version != d.releasing })
		d.eventf("Stopped the instances of the old versions.")
	}
	d.releasing = ""
}

func (d *liveDemo) repair() {
	resumed := d.samples.Resume()
	repaired := d.samples.Repair()
	if resumed != "" {
		d.eventf("Resumed %s.", resumed)
	}
	if repaired != "" {
		d.eventf("Repaired %s.", repaired)
	}

	instancesWorked := resumed == "" && repaired == ""
	if instancesWorked && len(d.restartAt) == 0 {
		d.eventf("No instance is paused or failing, and all nodes are running.")
	}
	for n := range d.restartAt {
		d.restartAt[n] = time.Now()
	}
}

func (d *liveDemo) printTrace() {
	trace, ok := d.samples.Trace(maxRetryAge)
	if !ok {
		d.eventf("No call has been traced yet. Press t again.")
		return
	}
	fmt.Fprintf(d.screen, "\n%s\n", trace.Waterfall())
	if !trace.HasRetry() {
		d.eventf("To see a retry, press p and then t.")
	}
}

func (d *liveDemo) killLeader(ctx context.Context) {
	killed := d.cluster.KillLeader(ctx)
	if killed == nil {
		d.eventf("A quorum requires two of the three nodes. Wait until all three are ready, then press k again.")
		return
	}
	d.leader = nil
	d.restartAt[killed] = time.Now().Add(restartDelay)
	d.eventf("Killed leader %s with SIGKILL. It will restart in %s.", killed.Name, restartDelay)
	if killed == d.cluster.Nodes[0] {
		d.eventf("Until then, use the dashboard at %s/ui/", d.cluster.Nodes[1].URL())
	}
}

// refresh restarts nodes, reports changes and updates the status line.
func (d *liveDemo) refresh(ctx context.Context) error {
	for _, n := range d.cluster.Nodes {
		if err := d.superviseNode(ctx, n); err != nil {
			return err
		}
	}

	leaderText := "no leader"
	if leader := d.cluster.Leader(ctx); leader != nil {
		if leader != d.leader {
			d.eventf("%s is the new leader.", leader.Name)
		}
		d.leader = leader
		leaderText = "leader " + leader.Name
	}

	total := len(d.cluster.Nodes)
	up := total - len(d.restartAt)
	stats := d.samples.Stats()
	color := green
	if stats.Failing > 0 {
		color = red
	}
	d.screen.setStatus(fmt.Sprintf("%s   %s   %d of %d nodes", stats, leaderText, up, total), color)
	return nil
}

// superviseNode restarts a node restartDelay after it has exited, and reports when the node is
// ready again.
func (d *liveDemo) superviseNode(ctx context.Context, n *Node) error {
	restartAt, knownDown := d.restartAt[n]
	switch {
	case n.Running():
		if knownDown && n.Ready(ctx) {
			delete(d.restartAt, n)
			d.eventf("%s is back and has caught up.", n.Name)
		}
	case !knownDown:
		d.restartAt[n] = time.Now().Add(restartDelay)
		d.eventf("%s exited. It will restart in %s.", n.Name, restartDelay)
	case time.Now().After(restartAt):
		d.restartAt[n] = time.Now().Add(restartDelay) // in case it exits again
		d.eventf("Restarting %s.", n.Name)
		return d.cluster.StartNode(n)
	}
	return nil
}

// DigCommand returns a command that asks the DNS server at an address for the instances of a
// service.
func DigCommand(address, service string) string {
	host, port, _ := net.SplitHostPort(address)
	return fmt.Sprintf("dig @%s -p %s %s.service.muster SRV", host, port, service)
}
