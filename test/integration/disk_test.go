package integration

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// mountSmallDisk stops a node, moves its data to a file system of 96 MiB, and starts the node again.
func mountSmallDisk(t *testing.T, p *testcluster.Process) {
	t.Helper()
	if err := p.Stop(); err != nil {
		t.Fatal(err)
	}
	data := p.DataDir + "-moved"
	if err := errors.Join(os.Rename(p.DataDir, data), os.Mkdir(p.DataDir, 0o700)); err != nil {
		t.Fatal(err)
	}
	err := syscall.Mount("tmpfs", p.DataDir, "tmpfs", 0, "size=96m,mode=700")
	if errors.Is(err, fs.ErrPermission) {
		testutil.SkipUnavailable(t, "this test must mount file systems; run it as root: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(p.DataDir, syscall.MNT_DETACH); err != nil { // The node is still running.
			t.Error(err)
		}
	})
	if err := os.CopyFS(p.DataDir, os.DirFS(data)); err != nil {
		t.Fatal(err)
	}
	p.Start()
}

func ballast(p *testcluster.Process) string { return filepath.Join(p.DataDir, "ballast") }

// fillDisk leaves 12 MiB free.
func fillDisk(t *testing.T, p *testcluster.Process) {
	t.Helper()
	var s syscall.Statfs_t
	if err := syscall.Statfs(p.DataDir, &s); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(ballast(p), make([]byte, int64(s.Bavail)*s.Bsize-12<<20), 0o600); err != nil {
		t.Fatal(err)
	}
}

func requireMetric(t *testing.T, p *testcluster.Process, line string) {
	t.Helper()
	waitFor(t, func(ctx context.Context) error {
		response, err := testcluster.Get(ctx, p.HTTP+api.PathMetrics)
		if err == nil && !strings.Contains(string(response.Body), "\n"+line+"\n") {
			err = fmt.Errorf("%s has no metric %q", p.Name, line)
		}
		return err
	})
}

func TestFullDisks(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3, "--disk-reserve", "24MiB")
	for _, p := range c.Nodes {
		mountSmallDisk(t, p)
		c.AwaitReady()
	}
	first := c.Leader()
	fillDisk(t, first)
	var ids []string
	waitFor(t, func(context.Context) error {
		for _, p := range c.Nodes { // No write fails while the leadership moves.
			ids = append(ids, fmt.Sprintf("p%04d", len(ids)))
			register(t, p.HTTP, "payments", ids[len(ids)-1])
		}
		if c.Leader() == first {
			return fmt.Errorf("%s still leads with a full disk", first.Name)
		}
		return nil
	})
	requireMetric(t, first, "muster_disk_low 1")
	requireInstances(t, first.HTTP, ids)

	for _, p := range c.Others(first) {
		fillDisk(t, p)
	}
	for _, p := range c.Nodes {
		waitFor(t, func(context.Context) error {
			_, err := call(t.Context(), p.HTTP, apiclient.Register(instance("payments", "full")))
			if api.ErrorCode(err) == api.CodeDiskFull {
				requireCode(t, err, api.CodeDiskFull)
				return nil
			}
			return fmt.Errorf("%s accepts writes with a full disk, or returns another error: %w", p.Name, err)
		})
	}
	for _, p := range c.Nodes {
		requireInstances(t, p.HTTP, ids)
		if n := strings.Count(p.Log(), "disk is nearly full"); n != 1 {
			t.Errorf("%s has logged %d times that the disk is full, want once", p.Name, n)
		}
	}

	for _, p := range c.Nodes {
		if err := os.Remove(ballast(p)); err != nil {
			t.Fatal(err)
		}
	}
	waitFor(t, func(context.Context) error {
		_, err := call(t.Context(), c.Nodes[1].HTTP, apiclient.Register(instance("payments", "after")))
		return err
	})
	for _, p := range c.Nodes {
		requireMetric(t, p, "muster_disk_low 0")
	}
	testcluster.RequireSameState(t, c)
}

// changeSyncs changes all further syncs of a file, until the process exits or undo is called.
// The change is an argument of strace's option inject.
func changeSyncs(t *testing.T, p *testcluster.Process, file, change string) (undo func()) {
	t.Helper()
	output, err := os.Create(filepath.Join(t.TempDir(), "strace"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	strace := exec.CommandContext(t.Context(), "strace", "-f", "-p", fmt.Sprint(p.PID()), "-o", os.DevNull,
		"-P", filepath.Join(p.DataDir, file), "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:"+change)
	strace.Stderr = output
	if err := strace.Start(); err != nil {
		testutil.SkipUnavailable(t, "this test needs strace: %v", err)
	}
	exited := make(chan struct{})
	go func() {
		_ = strace.Wait()
		close(exited)
	}()
	t.Cleanup(func() { <-exited })
	waitFor(t, func(context.Context) error {
		b, err := os.ReadFile(output.Name())
		if err != nil || strings.Contains(string(b), "attached") {
			return err
		}
		select {
		case <-exited:
			testutil.SkipUnavailable(t, "strace can't attach to a process: %s", b)
		default:
		}
		return errors.New("strace has not attached to the process")
	})
	return func() { _ = strace.Process.Kill() }
}

// After a failed sync, the kernel may have dropped the data and report success for the next sync.
// So the process must exit.
func TestFailedSyncStopsTheNode(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	var ids []string
	for _, test := range []struct {
		file   string
		leader bool
		reason string
	}{
		{"raft/raft.db", true, "write Raft log"},
		{"raft/raft.db", false, "write Raft log"},
		{"state.db", false, "write checkpoint"},
	} {
		node := c.Leader()
		if !test.leader {
			node = c.Others(node)[0]
		}
		changeSyncs(t, node, test.file, "error=EIO")
		for n := range 5 {
			ids = append(ids, fmt.Sprintf("p%02d", len(ids)))
			retry(t, c.Others(node)[n%2].HTTP, apiclient.Register(instance("payments", ids[len(ids)-1])))
		}
		node.AwaitExit()
		log := node.Log()
		message := log[strings.LastIndex(log, "\nmuster: ")+1:]
		message, _, _ = strings.Cut(message, "\n")
		for _, want := range []string{"muster: ", test.reason, filepath.Base(test.file), "input/output error"} {
			if !strings.Contains(message, want) {
				t.Errorf("%s exited with the message %q, want %q", node.Name, message, want)
			}
		}
		if strings.Contains(log, "goroutine ") {
			t.Errorf("%s has panicked:\n%s", node.Name, log)
		}
		node.Start()
		c.AwaitReady()
		requireSameInstances(t, c, ids)
	}
}

const hangs = "delay_enter=3600s"

// While the thread of the sync is stopped, the process can't end, as with a disk that hangs.
// So the test looks at its ports.
func TestNodeWhoseDiskHangsStepsAside(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"raft/raft.db", "raft/snapshots", "state.db"} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			c := testcluster.StartProcesses(t, 3, "--snapshot-threshold", "5")
			node := c.Leader()
			undo := changeSyncs(t, node, file, hangs)
			var ids []string
			waitFor(t, func(ctx context.Context) error {
				ids = append(ids, fmt.Sprintf("p%04d", len(ids)))
				retry(t, c.Others(node)[0].HTTP, apiclient.Register(instance("payments", ids[len(ids)-1])))
				if _, err := testcluster.Get(ctx, node.HTTP+api.PathReadyz); !testcluster.IsDialError(err) {
					time.Sleep(time.Second) // Few writes are enough.
					return errors.New("the port of the API is still open")
				}
				return nil
			})
			undo()
			if status := node.AwaitExit(); status != 1 ||
				!strings.Contains(node.Log(), file+" did not complete within 10s; this node is exiting") {
				t.Errorf("the node exits with status %d, want 1 and a message that names the file:\n%s",
					status, node.Log())
			}
			node.Start()
			c.AwaitReady()
			requireSameInstances(t, c, ids)
		})
	}
}

func TestStallOfSharedStorageEndsNoNode(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	register(t, c.Nodes[0].HTTP, "payments", "before")
	testcluster.AwaitWrites(t, c.URLs()...)
	var undo []func()
	for _, p := range c.Nodes {
		undo = append(undo, changeSyncs(t, p, "raft/raft.db", hangs))
	}
	// Its outcome is unknown.
	_, _ = call(t.Context(), c.Nodes[0].HTTP, apiclient.Register(instance("other", "during")))
	for _, p := range c.Nodes {
		waitFor(t, func(context.Context) error {
			if response := get(t, p.HTTP+api.PathReadyz); !strings.Contains(string(response.Body),
				"disk is stalled") {
				return fmt.Errorf("/readyz of %s: %s", p.Name, response.Body)
			}
			return nil
		})
	}
	for i, p := range c.Nodes {
		if ids := discover(t, p.HTTP, "payments", 0); len(ids) != 1 {
			t.Errorf("%s lists %v, want the instance", p.Name, ids)
		}
		if response := get(t, p.HTTP+api.PathReadyz+"?without_leader=true"); response.Status != 200 {
			t.Errorf("%s is not ready for reads: %s", p.Name, response.Body)
		}
		undo[i]()
	}
	c.AwaitReady()
	retry(t, c.Nodes[0].HTTP, apiclient.Register(instance("payments", "after")))
	requireSameInstances(t, c, []string{"before", "after"})
}

// A supervisor starts a node again after it has stepped aside.
func TestNodeThatStartsOnAStalledDiskSaysSo(t *testing.T) {
	t.Parallel()
	if err := exec.CommandContext(t.Context(), "strace", "-D", "true").Run(); err != nil {
		testutil.SkipUnavailable(t, "this test needs strace: %v", err)
	}
	files := []string{"raft/raft.db", "state.db"}
	c := testcluster.PrepareProcesses(t, len(files))
	for i, p := range c.Nodes {
		p.SetPrefix("strace", "-D", "-f", "-o", os.DevNull, "-P", filepath.Join(p.DataDir, files[i]),
			"-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=13s:when=1")
		p.Start()
	}
	for i, p := range c.Nodes {
		waitFor(t, func(context.Context) error {
			if log := p.Log(); !strings.Contains(log, "disk is stalled") || !strings.Contains(log, files[i]) {
				return fmt.Errorf("the log does not say that %s is stalled:\n%s", files[i], log)
			}
			return nil
		})
	}
}
