package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/apiclient"
)

func TestCompletion(t *testing.T) {
	addr := serveCluster(t, withFixedAdmin)
	run(t, addr, "register payments --address 10.0.0.7 --port 80 --id payments-1").wantSuccess()
	run(t, addr, "register orders --address 10.0.0.7 --port 80 --id orders-1").wantSuccess()
	for line, want := range map[string]string{
		"discover":                       "orders payments",
		"register":                       "orders payments",
		"deregister payments":            "payments-1",
		"discover payments":              "",
		"health payments payments-1":     "healthy unhealthy unknown",
		"maintenance payments p1":        "on off",
		"maintenance payments p1 on":     "",
		"deregister missing":             "",
		"discover --addr http://h:1:1:1": "",
		"cluster remove":                 "n1 n2 n3",
	} {
		eventually(t, func() error { // On a busy machine, the node may miss the timeout of completion.
			// 4 means: don't complete file names
			words, _, _ := strings.Cut(run(t, addr, "__complete "+line, "").stdout, ":4\n")
			if got := strings.Join(strings.Fields(words), " "); got != want {
				return fmt.Errorf("%s: got %q, want %q", line, got, want)
			}
			return nil
		})
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if script := runCLI(t, program{}, "completion "+shell).
			wantSuccess().stdout; !strings.Contains(script, "__complete") {
			t.Errorf("the script for %s is %s, want a call of __complete", shell, script)
		}
	}
}

func TestCompletionTimesOut(t *testing.T) {
	run(t, "http://"+listen(t).Addr().String(), "__complete discover", "").want(exitOK, ":4\n")
	synctest.Test(t, func(t *testing.T) {
		p, cmd := program{environ: environment("127.0.0.1:1")}.setUp()
		cmd.SetContext(t.Context())
		if err := cmd.ParseFlags(nil); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		p.Complete(cmd, func(ctx context.Context, _ *apiclient.Client) []string {
			<-ctx.Done()
			return nil
		})
		if took, want := time.Since(start), 300*time.Millisecond; took != want {
			t.Errorf("the completion took %s, want %s", took, want)
		}
	})
}
