package main

import (
	"encoding/json"
	nethttp "net/http"
	"os"
	"testing"
	"time"
)

func TestWatchFormats(t *testing.T) {
	addr := serveCluster(t)
	w := start(t, addr, "watch --all -o json --filter", `id != "<p>"`)
	want := `{"event":"reset","data":{"index":0}}
{"event":"bookmark","id":0,"data":{"index":0,"age":"0s"}}
`
	w.stdout.waitForAll(t, want)
	run(t, addr, "register payments --id p1 --address 10.0.0.7 --port 80").wantSuccess()
	since, err := json.Marshal(findInstance(t, addr, "payments", "p1").StatusSince)
	if err != nil {
		t.Fatal(err)
	}
	w.stdout.waitForAll(t, want+`{"event":"delta","id":1,"data":{"index":1,"service":"payments","upserted":[`+
		`{"service":"payments","id":"p1","address":"10.0.0.7","port":80,"weight":100,"status":"healthy",`+
		`"maintenance":{"enabled":false},"status_since":`+string(since)+
		`,"create_index":1,"modify_index":1,"incarnation":1}],"removed":[]}}`+"\n")
	w.stop(exitOK)

	w = start(t, serveCluster(t), "watch payments -o yaml")
	w.stdout.waitForAll(t, `
---
event: snapshot
id: 0
data:
  index: 0
  service: payments
  instances: []
`)
	w.stop(exitOK)
}

func TestWatchContinuesOnNextNode(t *testing.T) {
	log := newLog(t)
	leader, follower := log.Join("n1", ""), log.Join("n2", "")
	first := serveNode(t, follower)
	second := newNodeServer(t, leader) // It starts later, because the watch tries the addresses in a random order.
	const register = "register payments --address 10.0.0.7 --port 80 --id "
	run(t, first.URL, register+"p1").wantSuccess()
	w := start(t, first.URL+","+second.Listener.Addr().String(), "watch payments")
	want := `CHANGE   SERVICE   ID  ADDRESS      STATUS   TAGS
present  payments  p1  10.0.0.7:80  healthy  -
`
	w.stdout.waitForAll(t, want)
	second.Start()
	follower.Pause()
	run(t, second.URL, register+"p2").wantSuccess()
	first.CloseClientConnections()
	first.Close()
	w.stdout.waitForAll(t, want+"added    payments  p2  10.0.0.7:80  healthy  -\n")
	w.stderr.waitFor(t, first.URL)
	w.stderr.waitFor(t, "reconnecting to "+second.URL)
	w.stop(exitOK)
}

func TestWatchEndsWithItsReader(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	reader, stdout, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stdout.Close() }()
	p := program{stdout: stdout, stderr: new(buffer), environ: environment(addr)}
	status := make(chan int, 1)
	go func() { status <- p.run(t.Context(), []string{"watch", "payments", "-o", "json"}) }()
	if _, err := reader.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	_ = reader.Close()
	select {
	case got := <-status:
		if got != exitOK {
			t.Errorf("exit status %d, want 0", got)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("the watch continues")
	}
}

func TestWatchTimeoutAppliesToFirstEvent(t *testing.T) {
	t.Parallel()
	run(t, unusedAddress(t), "watch payments").wantError(exitUnreachable, "127.0.0.1")
	unresponsive := serveHandler(t, func(_ nethttp.ResponseWriter, r *nethttp.Request) { <-r.Context().Done() })
	run(t, unresponsive, "watch payments"+timeoutAfterConnecting).wantError(exitTimeout, "1s")

	w := start(t, serveCluster(t), "watch payments --timeout 1s -o json")
	w.stdout.waitFor(t, "snapshot")
	select {
	case status := <-w.status:
		t.Errorf("the watch exited with %d, want that it continues: %s", status, w.stderr.String())
	case <-time.After(1100 * time.Millisecond):
		w.stop(exitOK)
	}
}

func TestWatchTable(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "register payments --id p1 --address 10.0.0.7 --port 8080 --tag v2").wantSuccess()
	w := start(t, addr, "watch payments orders")
	want := `CHANGE   SERVICE   ID  ADDRESS        STATUS   TAGS
present  payments  p1  10.0.0.7:8080  healthy  v2
`
	w.stdout.waitForAll(t, want)
	w.stderr.waitForAll(t, "orders has no matching instances yet\n")
	for _, test := range []struct{ line, row string }{
		{
			"register orders --id orders-1 --address 10.0.0.9 --port 80",
			"added    orders    orders-1  10.0.0.9:80    healthy  -\n",
		},
		{"health payments p1 unhealthy", "changed  payments  p1        10.0.0.7:8080  unhealthy  v2\n"},
		{"deregister payments p1", "removed  payments  p1        -              -          -\n"},
		{
			"register payments --id p1 --address 10.0.0.7 --port 8081",
			"added    payments  p1        10.0.0.7:8081  healthy    -\n",
		},
	} {
		run(t, addr, test.line).wantSuccess()
		want += test.row
		w.stdout.waitForAll(t, want)
	}
	w.stop(exitOK)
}
