package deploy

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

var machineNames = []string{"app1", "app2", "app3"}

// machines are containers that run systemd. In their shell, ssh logs in to each as root.
type machines struct{ *shell }

func bootMachines(t *testing.T) machines {
	t.Helper()
	testutil.RequireTools(t, "ssh", "ssh-keygen", "systemd-nspawn")
	m := machines{newShell(t)}
	bridge := testcluster.NewBridge(t, "machines", "10.80.0.")
	sshConfig := []string{
		"User root", "IdentityFile " + m.dir + "/key", "StrictHostKeyChecking no", "UserKnownHostsFile /dev/null",
		"LogLevel ERROR",
	}
	var networks []string
	for _, name := range machineNames {
		link, err := bridge.Attach()
		must(t, err)
		t.Cleanup(func() { must(t, link.Detach()) })
		sshConfig = append(sshConfig, "Host "+name, "HostName "+link.Address)
		networks = append(networks, name+"="+link.Namespace)
	}
	m.configureSSH(t, strings.Join(sshConfig, "\n"))

	m.write(t, "files/etc/muster/client.env", "MUSTER_ADDR="+bridge.Address+":"+registryPort+"\n")
	if !useDefaultTimeouts() {
		m.write(t, "files/etc/systemd/system.conf.d/test.conf", "[Manager]\nDefaultTimeoutStartSec=40s\n")
	}
	m.run(t, "install -D "+testcluster.Binary(t)+" files/usr/bin/muster")
	script, err := filepath.Abs("machines.sh")
	must(t, err)
	m.start(t, fmt.Sprintf("%s %s %s %s %s", inNewNamespaces, script, machineImage(t), m.newCgroup(t),
		strings.Join(networks, " ")))
	for _, name := range machineNames {
		m.awaitOutput(t, "ssh "+name+" systemctl is-active multi-user.target", "active")
	}
	return m
}

// machineImage returns the root file system of the machines, which it shares with the test of the
// production guide. The Makefile builds it, because packages cannot be downloaded from the network
// namespace in which the test runs.
func machineImage(t *testing.T) string {
	t.Helper()
	image := filepath.Join(cmp.Or(os.Getenv("XDG_CACHE_HOME"), os.Getenv("HOME")+"/.cache"), "muster-machines/image")
	if _, err := os.Stat(filepath.Join(image, "image.sh")); err != nil { // The build writes it last.
		testutil.SkipUnavailable(t, "the machine image is missing; 'make recipes' builds it: %v", err)
	}
	return image
}

func (m machines) configureSSH(t *testing.T, config string) {
	t.Helper()
	m.write(t, "ssh_config", config)
	m.write(t, "files/etc/ssh/sshd_config.d/test.conf", "MaxStartups 100\n") // All services log in at once.
	// ssh ignores HOME, so only a flag can give it another configuration.
	m.run(t, `ssh-keygen -q -t ed25519 -N '' -f key
		install -D -m 600 key.pub files/root/.ssh/authorized_keys
		mkdir bin
		printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v ssh)" "$PWD/ssh_config" >bin/ssh
		chmod +x bin/ssh`)
	m.env = append(m.env, "PATH="+m.dir+"/bin:"+os.Getenv("PATH"))
}

// onMachine returns a command that runs a script on a machine.
func onMachine(name, script string) string {
	return fmt.Sprintf("ssh %s bash -e <<'END'\n%s\nEND", name, script)
}

// upload copies both versions of a service to a machine, and installs a unit.
func (m machines) upload(t *testing.T, s *service, machine, unitName, unit string) {
	t.Helper()
	m.run(t, fmt.Sprintf("tar -C %s -c %s | ssh %s tar -C /srv -x", s.dir, s.name, machine))
	m.run(t, onMachine(machine, fmt.Sprintf("cat >/etc/systemd/system/%s <<'UNIT'\n%sUNIT", unitName, unit)))
}

// systemdLoop restarts one machine after the other with ssh.
type systemdLoop struct{ machines }

func (l systemdLoop) install(t *testing.T, s *service) {
	t.Helper()
	unit := replace(t, s.fromGuide(t, "systemd", "ini", upgrade), "8000", fmt.Sprint(s.port))
	for _, machine := range machineNames {
		l.upload(t, s, machine, s.name+".service", unit)
		l.run(t, onMachine(machine,
			fmt.Sprintf("ln -s %s /srv/%s/current && systemctl start %[2]s", oldVersion, s.name)))
	}
}

func (l systemdLoop) deploy(t *testing.T, s *service, c change) error {
	t.Helper()
	if c == upgrade && s.scenario.behavior == "good" {
		defer l.keepReloading(t)()
		defer l.wantStatus(t, s.name, s.name+" "+newVersion+" is the canary and is waiting")()
	}
	return l.runRecipe(t, s.fromGuide(t, "systemd", "sh", c))
}

// keepReloading reloads systemd on the first machine, as package upgrades and other deploys do. A reload makes systemd
// forget the extensions of a start timeout.
func (m machines) keepReloading(t *testing.T) (stop func()) {
	return concurrent.Start(t.Context(), func(ctx context.Context) {
		for concurrent.Sleep(ctx, 15*time.Second) {
			if _, err := m.try(ctx, "ssh "+machineNames[0]+" systemctl daemon-reload"); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		}
	})
}

// wantStatus watches a unit on the first machine. The returned function fails the test unless systemctl status has
// shown a text in the meantime.
func (m machines) wantStatus(t *testing.T, unit, want string) (check func()) {
	var status string
	stop := concurrent.Start(t.Context(), func(ctx context.Context) {
		for !strings.Contains(status, want) && concurrent.Sleep(ctx, 5*time.Second) {
			// The exit status is 3 while the unit starts. Without lines of the log, only the status can have the text.
			status, _ = m.try(ctx, onMachine(machineNames[0], "systemctl status --full --lines=0 "+unit+" || true"))
		}
	})
	return func() {
		stop()
		if err := wantText(status, want); err != nil {
			t.Errorf("systemctl status: %v", err)
		}
	}
}

// singleMachine runs two versions side by side with a template unit.
type singleMachine struct{ machines }

func (m singleMachine) install(t *testing.T, s *service) {
	t.Helper()
	m.upload(t, s, machineNames[0], s.name+"@.service", s.fromGuide(t, "A single machine", "ini", upgrade))
	m.run(t, onMachine(machineNames[0], "systemctl start "+s.name+"@"+oldVersion))
}

func (m singleMachine) deploy(t *testing.T, s *service, c change) error {
	t.Helper()
	return m.runRecipe(t, onMachine(machineNames[0], s.fromGuide(t, "A single machine", "sh", c)))
}

// ansible runs a playbook for the units of [systemdLoop].
type ansible struct{ systemdLoop }

func newAnsible(t *testing.T, m machines) ansible {
	t.Helper()
	testutil.RequireTools(t, "ansible-playbook")
	m.write(t, "inventory", "[app]\n"+strings.Join(machineNames, "\n")+"\n")
	// With pipelining, Ansible needs no sftp, which would lack the configuration. Shared connections would outlive the
	// test.
	m.env = append(m.env, "LANG=C.UTF-8", "ANSIBLE_INVENTORY="+m.dir+"/inventory", "ANSIBLE_PIPELINING=1",
		"ANSIBLE_SSH_ARGS=-o ControlMaster=no", "ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3")
	return ansible{systemdLoop{m}}
}

func (a ansible) deploy(t *testing.T, s *service, c change) error {
	t.Helper()
	a.write(t, s.name+"/deploy.yaml", s.fromGuide(t, "Ansible", "yaml", c))
	return a.runRecipe(t, "cd "+s.name+"\n"+s.fromGuide(t, "Ansible", "sh", c))
}
