package main

import (
	"net/http"
	"os"
	"strings"
	"testing"
)

func TestPprofIsServedWhileTheCommandRuns(t *testing.T) {
	url := unusedAddress(t)
	startNode, configs := startStubs(newStubServer())
	command := startCLI(t, program{environ: os.Environ, startNode: startNode}, serverLine(t),
		"--pprof-addr", strings.TrimPrefix(url, "http://"), "--allowed-host", "Own.Example.")
	<-configs
	for host, want := range map[string]int{"own.example": http.StatusOK, "page.example": http.StatusForbidden} {
		r, _ := http.NewRequest(http.MethodGet, url+"/debug/pprof/", nil)
		r.Host = host
		response, err := http.DefaultClient.Do(r)
		if err != nil || response.StatusCode != want {
			t.Fatalf("%s: got %v, %v, want %d", host, response, err, want)
		}
		_ = response.Body.Close()
	}
	for path, want := range map[string]int{"": http.StatusOK, "heap": http.StatusOK, "cmdline": http.StatusNotFound} {
		if got, err := getStatus(url + "/debug/pprof/" + path); got != want {
			t.Errorf("/debug/pprof/%s: got %d, %v, want %d", path, got, err, want)
		}
	}
	command.stop(exitOK)
	if got, err := getStatus(url + "/debug/pprof/"); err == nil {
		t.Errorf("got %d after the end of the command, want no response", got)
	}
}

func TestPprofIsNotOnThePortOfTheAPI(t *testing.T) {
	if got, err := getStatus(serveCluster(t) + "/debug/pprof/heap"); got != http.StatusNotFound {
		t.Errorf("got %d, %v, want 404", got, err)
	}
}

func TestPprofListensOnlyOnLoopback(t *testing.T) {
	for _, address := range []string{
		":6060", "0.0.0.0:6060", "[::]:6060", "192.0.2.1:6060", "example.com:6060", "127.0.0.1", "6060",
	} {
		_, r := serverConfig(t, nil, "--data-dir d --insecure --pprof-addr "+address)
		r.wantError(exitUsage, "--pprof-addr", "must be a loopback address", "ssh -L")
	}
}

func TestPprofPortInUsePreventsStart(t *testing.T) {
	address := listen(t).Addr().String()
	for _, line := range []string{serverLine(t), "proxy --listen 127.0.0.1:0"} {
		runCLI(t, program{}, line, "--pprof-addr", address).
			wantError(exitFailed, "already listening on "+address, "--pprof-addr")
	}
}

func getStatus(url string) (int, error) {
	response, err := http.Get(url)
	if err != nil {
		return 0, err
	}
	return response.StatusCode, response.Body.Close()
}
