package deploy

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/test/testcluster"
)

// These are the same as in the Dockerfile.
const (
	image           = "muster:0.1.0"
	imageEntryPoint = "/usr/local/bin/muster"
	imageUser       = 65532
)

// container is what a container engine gives to a process: a network, a host name, a user, and a root with nothing but
// the mounts.
type container struct {
	link       testcluster.Link
	hostname   string
	dir        string // an empty directory for the root and the files in /etc
	resolvConf string
	mounts     []mount
	readOnly   bool
	user       syscall.Credential
	env        []string
}

type mount struct {
	source, target string
	readOnly       bool
}

// process runs in a container.
type process struct {
	command *exec.Cmd
	exited  chan struct{}
}

// start starts a process as PID 1.
func (c *container) start(output io.Writer, line ...string) (*process, error) {
	p := &process{command: &exec.Cmd{Path: line[0], Args: line}, exited: make(chan struct{})}
	p.command.Dir, p.command.Env, p.command.Stdout, p.command.Stderr = "/", c.env, output, output
	p.command.SysProcAttr = &syscall.SysProcAttr{
		Chroot: filepath.Join(c.dir, "root"), Credential: &c.user, Cloneflags: syscall.CLONE_NEWPID,
		Pdeathsig: syscall.SIGKILL,
	}
	started := make(chan error)
	go func() {
		defer close(p.exited)
		runtime.LockOSThread() // The process inherits the namespaces of this thread, which ends with the goroutine.
		err := c.enter()
		if err == nil {
			err = p.command.Start()
		}
		started <- err
		_ = p.command.Wait()
	}()
	return p, <-started
}

// enter moves the thread into the network of the container, and into new namespaces for its host name and its mounts.
func (c *container) enter() error {
	network, err := os.Open(c.link.Namespace)
	if err != nil {
		return err
	}
	defer network.Close()
	if err := cmp.Or(unix.Setns(int(network.Fd()), unix.CLONE_NEWNET),
		unix.Unshare(unix.CLONE_NEWNS|unix.CLONE_NEWUTS)); err != nil {
		return fmt.Errorf("enter the namespaces: %w", err)
	}
	root := filepath.Join(c.dir, "root")
	if err := cmp.Or(os.MkdirAll(root, 0o755), unix.Mount("tmpfs", root, "tmpfs", 0, "mode=755")); err != nil {
		return fmt.Errorf("mount the root: %w", err)
	}
	hosts := fmt.Sprintf("127.0.0.1 localhost\n%s %s\n", c.link.Address, c.hostname)
	err = errors.Join(
		unix.Sethostname([]byte(c.hostname)),
		unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
		os.Mkdir(root+"/etc", 0o755),
		os.WriteFile(root+"/etc/hosts", []byte(hosts), 0o644),
		os.WriteFile(root+"/etc/resolv.conf", []byte(c.resolvConf), 0o644),
		mount{source: "/proc", target: "/proc"}.into(root),
	)
	for _, m := range c.mounts {
		err = errors.Join(err, m.into(root))
	}
	if c.readOnly {
		// This needs a second mount. Linux does not make a mount read-only while a file is open for writing through it,
		// and a process that another goroutine is starting may have inherited one of the files above.
		err = errors.Join(err, mount{source: root, target: "/", readOnly: true}.into(root))
	}
	return err
}

func (m mount) into(root string) error {
	source, err := os.Stat(m.source)
	if err != nil {
		return err
	}
	target := root + m.target
	if source.IsDir() {
		err = os.MkdirAll(target, 0o755)
	} else {
		err = cmp.Or(os.MkdirAll(filepath.Dir(target), 0o755), os.WriteFile(target, nil, 0o644))
	}
	if err := cmp.Or(err, unix.Mount(m.source, target, "", unix.MS_BIND|unix.MS_REC, "")); err != nil {
		return fmt.Errorf("mount %s: %w", m.target, err)
	}
	if m.readOnly {
		if err := unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""); err != nil {
			return fmt.Errorf("make %s read-only: %w", m.target, err)
		}
	}
	return nil
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

func (p *process) kill() {
	_ = p.command.Process.Kill()
	<-p.exited
}

// wait kills the process if it does not exit in time. It returns an error unless the exit status is 0.
func (p *process) wait(limit time.Duration) error {
	select {
	case <-p.exited:
	case <-time.After(limit):
		p.kill()
	}
	if state := p.command.ProcessState; !state.Success() {
		return fmt.Errorf("%s: %s, want exit status 0", p.command, state)
	}
	return nil
}

// stop sends SIGTERM and waits.
func (p *process) stop(gracePeriod time.Duration) error {
	_ = p.command.Process.Signal(syscall.SIGTERM)
	return p.wait(gracePeriod)
}

// A container must start while the test starts other processes, and its root must be read-only.
func TestContainersStartConcurrently(t *testing.T) {
	require(t, noContainers)
	var starts sync.WaitGroup
	for range 8 {
		c := &container{link: testcluster.Link{Namespace: "/proc/thread-self/ns/net"}, dir: t.TempDir(), readOnly: true}
		for _, dir := range []string{"/bin", "/lib", "/lib64"} {
			if _, err := os.Stat(dir); err == nil {
				c.mounts = append(c.mounts, mount{dir, dir, true})
			}
		}
		starts.Go(func() {
			for range 50 {
				p, err := c.start(nil, "/bin/sh", "-c", "! echo >/file")
				if err == nil {
					err = p.wait(timeout)
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	starts.Wait()
}
