package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/musterhq/muster/cmd/muster/demo"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/tracing"
)

const (
	demoNodes        = 3
	scriptLeaderKill = "leader-kill"
	scriptTrace      = "trace"

	// demoTimeout limits the start of the demo, and a script. Each normally takes about five seconds.
	demoTimeout = time.Minute
)

func (p *process) demo() *cobra.Command {
	var port int
	var allowedHosts domainNames
	script := choice{allowed: []string{scriptLeaderKill, scriptTrace}}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a cluster with sample services, and kill its leader",
		Long: `Run three server processes and eight sample services of a shop on the loopback interface.
The services call each other through the SDK. A live line shows the calls. All data is deleted at exit.

Keys, which are also read from a pipe:
  k  kill the leader with SIGKILL; it restarts after 10 s
  p  pause an instance of payments
  f  make an instance of payments fail with status 500, while its health check passes
  r  repair the paused and the failing instance, and restart a killed node immediately
  g  roll out a good version of payments
  b  roll out a bad version, which fails a fifth of its calls, and watch the rollback
  t  print a recent trace, by preference one with a retry
  q  quit

With --script, the demo runs unattended. The script leader-kill prints its figures, and has the exit status 1 if a call has
failed. The script trace pauses an instance, and prints a trace with a retry.

With OTEL_EXPORTER_OTLP_ENDPOINT, the nodes and the sample services also export their traces.`,
		Example: `  muster demo
  muster demo --script leader-kill -o json`,
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if script.value == "" && p.connection.format.value != formatTable {
				return usagef("--format %s needs --script %s", p.connection.format.value, scriptLeaderKill)
			}
			nodes, err := p.chooseDemoPorts(cmd.Context(), port, allowedHosts)
			if err != nil {
				return err
			}
			tracing.LogErrors(slog.New(slog.NewTextHandler(p.stderr, nil)))
			exporter, err := tracing.Open(cmd.Context())
			if err != nil {
				return &usageError{err}
			}
			defer exporter.Close(cmd.Context())
			switch script.value {
			case scriptLeaderKill:
				return runDemo(cmd.Context(), nodes, exporter, p.runLeaderKill)
			case scriptTrace:
				return runDemo(cmd.Context(), nodes, exporter, p.runTrace)
			}
			fmt.Fprintln(p.stdout, "Starting three nodes and the sample services ...")
			return ignoreIfDone(cmd.Context(), runDemo(cmd.Context(), nodes, exporter, p.runLiveDemo))
		},
	}
	cmd.Flags().IntVar(&port, "http-port", 0,
		"HTTP port of the first node (default 7300, or 7400, 7500 and so on if ports are in use)")
	cmd.Flags().Var(&allowedHosts, "allowed-host", allowedHostHelp)
	cmd.Flags().Var(&script, "script", "run this script instead of reading keys")
	cmd.GroupID = groupServer
	p.disableConnectionFlags(cmd, "format")
	return cmd
}

// chooseDemoPorts returns nodes with the ports of muster dev. If port is 0, it looks for free ports.
func (p *process) chooseDemoPorts(ctx context.Context, port int, allowedHosts []string) (nodes []*demo.Node, err error) {
	const first, last, step = 7300, 9900, 100
	d := devCommand{nodes: demoNodes, httpPort: port}
	if port == 0 {
		d.httpPort = first
		for d.httpPort < last && checkPorts(ctx, d.listenAddresses()...) != nil {
			d.httpPort += step
		}
		if d.httpPort != first {
			fmt.Fprintf(p.stderr, "The default ports from %d are in use. The demo uses ports from %d.\n", first, d.httpPort)
		}
	}
	if err := d.validate(); err != nil {
		return nil, err
	}
	for i := range d.nodes {
		n := &demo.Node{Name: nodeName(i), AllowedHosts: allowedHosts}
		n.HTTP, n.Peer, n.Gossip, n.DNS = d.addresses(i)
		nodes = append(nodes, n)
	}
	return nodes, checkPorts(ctx, d.listenAddresses()...)
}

// runDemo calls run while the nodes and the sample services are running.
func runDemo(
	ctx context.Context, nodes []*demo.Node, exporter *tracing.Exporter, run func(context.Context, *demo.Cluster, *demo.Samples) error,
) (err error) {
	startCtx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	cluster, err := demo.StartCluster(startCtx, nodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	samples, err := demo.StartSamples(startCtx, demo.Registry{URLs: urlsOf(nodes)}, exporter)
	if err != nil {
		return err
	}
	defer samples.Close(ctx)
	return run(ctx, cluster, samples)
}

func urlsOf(nodes []*demo.Node) (urls []string) {
	for _, n := range nodes {
		urls = append(urls, n.URL())
	}
	return urls
}

// leaderKillResult is the output of the script leader-kill.
type leaderKillResult struct {
	Killed         string  `json:"killed"`
	Leader         string  `json:"leader"`
	ElectionMS     int64   `json:"election_ms"`
	Calls          int     `json:"calls"`
	Failed         int     `json:"failed"`
	CallsPerSecond float64 `json:"calls_per_second"`
	P99MS          float64 `json:"p99_ms"`
}

// runLeaderKill kills the leader, waits for the next one, restarts the killed node, and prints the figures of all calls.
func (p *process) runLeaderKill(ctx context.Context, cluster *demo.Cluster, samples *demo.Samples) error {
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	concurrent.Sleep(ctx, time.Second)
	var killed, leader *demo.Node
	if err := cluster.Wait(ctx, func() bool {
		killed = cluster.KillLeader(ctx)
		return killed != nil
	}); err != nil {
		return fmt.Errorf("kill the leader: %w", err)
	}
	killedAt := time.Now()
	if err := cluster.Wait(ctx, func() bool {
		leader = cluster.Leader(ctx)
		return leader != nil
	}); err != nil {
		return fmt.Errorf("wait for a new leader: %w", err)
	}
	election := time.Since(killedAt).Round(time.Millisecond)
	concurrent.Sleep(ctx, time.Second)
	if err := cluster.StartNode(killed); err != nil {
		return err
	}
	if err := cluster.Wait(ctx, func() bool { return cluster.Ready(ctx) }); err != nil {
		return fmt.Errorf("restart %s: %w", killed.Name, err)
	}
	samples.StopCalls()

	stats := samples.Stats(demo.MaxWindow)
	result := leaderKillResult{
		Killed: killed.Name, Leader: leader.Name, ElectionMS: election.Milliseconds(), Calls: stats.Calls,
		Failed: stats.Failed, CallsPerSecond: math.Round(stats.Rate), P99MS: milliseconds(stats.P99),
	}
	err := p.print(result, fmt.Sprintf("Killed the leader %s. %s became the leader after %s, and %[1]s is back.\n%[4]s\n",
		killed.Name, leader.Name, election, statsLine(stats)))
	if stats.Failed > 0 {
		return fmt.Errorf("%s failed; the last error: %s", countOf(stats.Failed, "call"), stats.LastError.Error())
	}
	return err
}

// runTrace pauses an instance, and prints the first trace with a retry.
func (p *process) runTrace(ctx context.Context, cluster *demo.Cluster, samples *demo.Samples) error {
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	paused, _ := samples.Pause()
	pausedAt := time.Now()
	var trace demo.Trace
	if err := cluster.Wait(ctx, func() bool {
		trace, _ = samples.Trace(demoTimeout)
		return trace.HasRetry() && trace.Start.After(pausedAt)
	}); err != nil {
		return fmt.Errorf("wait for a trace with a retry: %w", err)
	}
	return p.print(trace, fmt.Sprintf("Paused %s.\n%s", paused, trace.Waterfall()))
}

func statsLine(s demo.Stats) string {
	return fmt.Sprintf("%3.0f calls/s   %d of %d failed   p99 %.1f ms", s.Rate, s.Failed, s.Calls, milliseconds(s.P99))
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

const (
	restartDelay    = 10 * time.Second // long enough to see the dead node in the dashboard
	refreshInterval = 200 * time.Millisecond
	statsWindow     = 3 * time.Second
	plainInterval   = 5 * time.Second // between two status lines without a terminal
	maxRetryAge     = time.Minute     // of a trace with a retry that is preferred to the last trace

	keyHelp        = "k kill leader  p pause instance  f fail with 500  r repair  t trace  q quit"
	rolloutKeyHelp = "g roll out a good version  b roll out a bad version"
	ctrlC, ctrlD   = 3, 4
	clearLine      = "\r\x1b[K"
)

// liveDemo is muster demo without a script.
type liveDemo struct {
	cluster *demo.Cluster
	samples *demo.Samples
	screen  *screen

	leader    *demo.Node               // the last known one
	restartAt map[*demo.Node]time.Time // has the nodes that have exited and are not ready again

	releasing    string // the version that is being rolled out, or ""
	rolloutEnded chan error
}

// runLiveDemo handles keys and updates the status line until the user quits or ctx ends.
func (p *process) runLiveDemo(ctx context.Context, cluster *demo.Cluster, samples *demo.Samples) error {
	d := liveDemo{
		cluster: cluster, samples: samples, screen: openScreen(os.Stdin, p.stdout),
		leader: cluster.Leader(ctx), restartAt: map[*demo.Node]time.Time{}, rolloutEnded: make(chan error, 1),
	}
	defer d.screen.close()
	tracing.LogErrors(slog.New(slog.NewTextHandler(d.screen, nil)))
	d.printBox()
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
	stats := samples.Stats(statsWindow)
	d.eventf("Stopped after %s; %d failed.", countOf(stats.Calls, "call"), stats.Failed)
	if stats.LastError != nil {
		d.eventf("The last error: %v", stats.LastError)
	}
	return nil
}

func (d *liveDemo) printBox() {
	urls := urlsOf(d.cluster.Nodes)
	lines := []string{
		"Muster demo: the eight services of a shop call each other",
		"",
		"Dashboard  " + urls[0] + "/ui/",
		"Discover   curl " + urls[0] + "/v1/services/payments",
		"DNS        " + digCommand(d.cluster.Nodes[0].DNS, "payments"),
		"Check      muster doctor --addr " + urls[0],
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
			d.eventf("Paused %s. Calls move to other instances. Press r to resume.", id)
		} else {
			d.eventf("%s is still paused. Press r first.", id)
		}
	case 'f':
		if id, ok := d.samples.Fail(); ok {
			d.eventf("%s now fails with status 500, but passes its health check.", id)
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
	version, err := d.samples.StartVersion(ctx, bad)
	if err != nil {
		d.eventf("The new version could not be started: %v", err)
		return
	}
	d.releasing = version
	d.eventf("Started payments %s with a share of 0. Running 'muster rollout payments %[1]s' with short steps.", version)
	d.eventf("Watch it at %s/ui/#/services/payments", d.cluster.Nodes[0].URL())
	go func() { // If the user quits, it ends with the process.
		d.rolloutEnded <- d.samples.RollOut(context.WithoutCancel(ctx), version, func(line string) { d.eventf("%s", line) })
	}()
}

// endRollout stops the instances that get no more calls.
func (d *liveDemo) endRollout(ctx context.Context, err error) {
	if err != nil {
		d.eventf("%v", err)
		d.samples.StopVersions(ctx, func(version string) bool { return version == d.releasing })
		d.eventf("Stopped the instances of %s.", d.releasing)
	} else {
		d.samples.StopVersions(ctx, func(version string) bool { return version != d.releasing })
		d.eventf("Stopped the instances of the old versions.")
	}
	d.releasing = ""
}

func (d *liveDemo) repair() {
	resumed, repaired := d.samples.Resume(), d.samples.Repair()
	if resumed != "" {
		d.eventf("Resumed %s.", resumed)
	}
	if repaired != "" {
		d.eventf("Repaired %s.", repaired)
	}
	if resumed == "" && repaired == "" && len(d.restartAt) == 0 {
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

// Write prints whole lines above the status.
func (s *screen) Write(text []byte) (int, error) {
	for line := range strings.Lines(string(text)) {
		s.println(strings.TrimSuffix(line, "\n"))
	}
	return len(text), nil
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
