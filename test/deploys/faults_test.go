package deploys

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

type faultKind string

const (
	refusal       faultKind = "refusal"        // The nodes refuse writes other than heartbeats.
	outage        faultKind = "outage"         // There is no leader, and the newest process restarts.
	lostReports   faultKind = "lost reports"   // All are lost for a while, and some afterwards.
	excessReports faultKind = "excess reports" // Other services fill the memory for reports.
	restore       faultKind = "restore"
	reenable      faultKind = "disable and enable" // It happens only after a rejection.
	reboot        faultKind = "reboot"
	election      faultKind = "election"
	crowd         faultKind = "crowd" // Many clients connect to one node, and no heartbeat gets through.
)

var faultKinds = []faultKind{refusal, outage, lostReports, excessReports, restore, reenable, reboot, election, crowd}

// disturbance is what the faults are doing to the registry.
type disturbance struct {
	refuseWrite func(http.ResponseWriter) // nil unless writes are refused
	refuseAll   func(http.ResponseWriter) // nil unless no node can be reached
	reportLoss  float64
	isCrowded   bool
	isDown      bool
	downAt      time.Time // when the last outage ended

	calmSince time.Time // when the registry last began to tell the truth about the instances again
	ttlsBegin time.Time // the latest time at which the documentation lets the TTLs of all leases begin again
}

func (w *world) refusesWrites() (does bool) {
	w.locked(func() { does = w.refuseWrite != nil })
	return does
}

func withProblem(code api.Code) func(http.ResponseWriter) {
	return func(response http.ResponseWriter) {
		response.WriteHeader(code.Status())
		_ = json.NewEncoder(response).Encode(api.WriteProblemFromError(code.Err()))
	}
}

func closeConnection(http.ResponseWriter) { panic(http.ErrAbortHandler) }
func badGateway(r http.ResponseWriter)    { r.WriteHeader(http.StatusBadGateway) }

func (w *world) withFaults(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(response http.ResponseWriter, r *http.Request) {
		var d disturbance
		w.locked(func() { d = w.disturbance })
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		isHeartbeat := r.URL.Path == api.PathHeartbeats
		isWrite := r.Method != http.MethodGet && !isHeartbeat && !strings.HasPrefix(r.URL.Path, api.PathWatch)
		switch {
		case d.refuseAll != nil:
			d.refuseAll(response)
		case isWrite && d.refuseWrite != nil:
			d.refuseWrite(response)
		case isHeartbeat && d.isCrowded && bytes.Contains(body, []byte(`"id"`)):
			closeConnection(response)
		case isHeartbeat && bytes.Contains(body, []byte(`"calls"`)) && w.happens(d.reportLoss):
			closeConnection(response)
		default:
			handler.ServeHTTP(response, r)
		}
	})
}

func (w *world) backup() []byte {
	backup, err := w.members[0].Machine.Backup()
	w.must(err)
	var saved bytes.Buffer
	_, err = backup.WriteTo(&saved)
	w.must(err)
	return saved.Bytes()
}

// cause returns when a fault is over.
func (w *world) cause(ctx context.Context, kind faultKind, earlyBackup []byte) {
	switch kind {
	case refusal:
		w.locked(func() {
			w.refuseWrite = oneOf(w.random, withProblem(api.CodeOverloaded), withProblem(api.CodeDiskFull),
				withProblem(api.CodeRateLimited), closeConnection)
		})
		time.Sleep(w.between(8, 25))
		w.locked(func() { w.refuseWrite, w.calmSince = nil, time.Now() })
	case outage:
		w.causeOutage()
	case lostReports:
		w.locked(func() { w.reportLoss = 1 })
		time.Sleep(w.between(5, 20))
		w.locked(func() { w.reportLoss = 0.1 })
	case excessReports:
		w.floodReports(ctx)
	case restore:
		w.restore(ctx, earlyBackup)
	case reenable:
		time.Sleep(w.duration / 2)
		if w.state().Policy(service).RolloutRecords().IsRejected(newVersion) && w.runsNewVersion() {
			w.note("disable: %v", w.setDuration(ctx, 0))
			w.note("enable: %v", w.setDuration(ctx, w.duration))
		}
	case reboot:
		var exit *registry.Exit
		if w.happens(0.3) {
			exit = new(registry.Exit) // The process has got the signal before its supervisor.
		}
		w.restart(exit, w.between(10, 70))
	case election:
		w.elect()
	case crowd:
		w.causeCrowd(ctx)
	}
}

// restartTTLs allows all leases a full TTL from a time in the future.
func (w *world) restartTTLs(after time.Duration) {
	w.locked(func() { w.ttlsBegin = latest(w.ttlsBegin, time.Now().Add(after)) })
}

func (w *world) causeCrowd(ctx context.Context) {
	var url string
	w.locked(func() { url, w.isCrowded = oneOf(w.random, w.urls...), true })
	w.restartTTLs(crowdGrace)
	for range 600 {
		conn, err := w.network.DialContext(ctx, "tcp", strings.TrimPrefix(url, "http://"))
		w.must(err)
		defer conn.Close()
	}
	time.Sleep(w.between(10, 25))
	w.locked(func() { w.isCrowded = false })
}

func (w *world) elect() {
	var leader *memlog.Member
	w.locked(func() {
		if w.leader = oneOf(w.random, w.members...); !w.isDown {
			leader = w.leader
		}
	})
	w.restartTTLs(0)
	w.log.SetLeader(leader)
}

func (w *world) causeOutage() {
	w.locked(func() { w.isDown, w.refuseAll = true, oneOf(w.random, nil, closeConnection, badGateway) })
	w.log.SetLeader(nil)
	if w.happens(0.5) {
		w.restart(nil, 0)
	}
	time.Sleep(w.between(8, 40))
	w.locked(func() { w.isDown, w.refuseAll, w.calmSince, w.downAt = false, nil, time.Now(), time.Now() })
	w.elect()
}

// restore restores a backup from before the deploy, or from a moment ago.
func (w *world) restore(ctx context.Context, backup []byte) {
	if w.happens(0.5) {
		backup = w.backup()
	}
	w.locked(func() { w.calmSince = time.Now() })
	w.restartTTLs(restoreGrace)
	_, err := apiclient.RestoreSnapshot(ctx, w.operator, "", time.Minute, bytes.NewReader(backup), int64(len(backup)))
	w.note("restored: %v", err)
	w.restartTTLs(restoreGrace) // The restore may have waited for a leader.
	w.checkLeases()             // The next heartbeat would hide a removal.
}

// floodReports makes the leader drop reports.
func (w *world) floodReports(ctx context.Context) {
	var leader *memlog.Member
	w.locked(func() { leader = w.leader })
	long := strings.Repeat("x", 120)
	for n := range 100 {
		report := api.CallReport{From: "other", To: fmt.Sprint(long, n), Period: registry.Duration(1e9), Count: 1}
		for version := range 64 {
			tries := api.TryReport{Version: fmt.Sprint(long, version), Result: api.ResultSuccess, Count: 1}
			report.Tries = append(report.Tries, tries)
		}
		request := api.HeartbeatRequest{Calls: []api.CallReport{report}}
		_, err := leader.Node.Heartbeat(ctx, node.Caller{Address: fmt.Sprint(n)}, request)
		w.must(err)
	}
}
