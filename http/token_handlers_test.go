package http

import (
	"bytes"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/node"
)

// secure is an option for a node that needs tokens.
func secure(public ...string) func(*node.Config) {
	return func(c *node.Config) { c.Access = &node.Access{Public: public} }
}

// testToken is a token that the node has.
type testToken struct{ id, header string }

func (f *fixture) token(name string, permissions auth.Permissions) testToken {
	return f.tokenUntil(name, permissions, time.Time{})
}

func (f *fixture) tokenUntil(name string, permissions auth.Permissions, expiry time.Time) testToken {
	f.Helper()
	secret := auth.NewSecret()
	token := &auth.Token{Name: name, Hash: secret.Hash(), Permissions: permissions}
	if !expiry.IsZero() {
		token.ExpiresAt = expiry.UnixNano()
	}
	f.propose(fsm.CreateToken(token))
	return testToken{token.ID(), "Authorization: Bearer " + string(secret)}
}

func (f *fixture) propose(op fsm.Command) {
	f.Helper()
	if _, err := f.node.Propose(f.Context(), op); err != nil {
		f.Fatal(err)
	}
}

func reads(patterns ...string) auth.Permissions  { return auth.Permissions{Read: patterns} }
func writes(patterns ...string) auth.Permissions { return auth.Permissions{Write: patterns} }

var operator = auth.Permissions{Operator: true}

// missingPermission formats the field of a problem as the tables of these tests name permissions.
func missingPermission(m *api.MissingPermission) string {
	if m == nil {
		return ""
	}
	return strings.TrimPrefix(m.Permission.Describe(m.Service), "the ")
}

// A route that is in none of the tables must refuse every token but an operator's.
// So a new route fails until it has a permission.
func TestEveryRouteNeedsItsPermission(t *testing.T) {
	const readPayments, writePayments = "read permission for service payments", "write permission for service payments"
	needs := map[string]string{
		"discover": readPayments, "watchers": readPayments, "instance": readPayments, "watch": readPayments,
		"calls": readPayments, "call_series": readPayments, "transitions": readPayments, "history_events": readPayments,
		"prometheus_targets": readPayments, "conditions": readPayments,
		"register": writePayments, "register_as": writePayments, "deregister": writePayments,
		"report_health": writePayments, "failed_start": writePayments,
		"set_maintenance": writePayments, "heartbeat": writePayments, "heartbeats": writePayments,
		"batch":  writePayments,
		"policy": readPayments, "rollout": readPayments, "set_policy": writePayments,
		"delete_policy": writePayments,
		"abort_rollout": writePayments, "promote_rollout": writePayments, "retry_rollout": writePayments,
		"access": writePayments, "certificate": "identity permission for service payments",
		"metrics": "metrics permission", "cluster_events": "metrics permission",
		"host_maintenance": "write permission for service _hosts",
		"save_snapshot":    "backup permission",
		"healthz":          "nothing", "readyz": "nothing", "openapi": "nothing",
		"me": "any token", "cluster": "any token", "self": "any token",
		// see TestListsShowOnlyReadableServices
		"services": "any token", "maintenance": "any token", "policies": "any token",
		"service_metrics": "any token",                           // see TestServiceMetricsShowOnlyReadableServices
		"acknowledge":     "any token", "end_watch": "any token", // see node.TestOnlyItsOwnerAcknowledgesAWatch
	}
	// For each permission that a route can need: the fewest permissions that are enough, and all that are not enough.
	others := writes("pay", "payments-*", "orders")
	permissions := map[string][2]auth.Permissions{
		readPayments: {reads("pay*"), {Write: others.Write, Checks: true, Metrics: true}},
		writePayments: {
			writes("payments"), {Read: auth.Patterns{"*"}, Write: others.Write, Checks: true, Metrics: true},
		},
		"metrics permission":  {{Metrics: true}, {Write: auth.Patterns{"*"}, Checks: true}},
		"backup permission":   {{Backup: true}, {Write: auth.Patterns{"*"}, Checks: true, Metrics: true}},
		"operator permission": {operator, {Write: auth.Patterns{"*"}, Checks: true, Metrics: true, Backup: true}},
		"any token":           {reads("orders")},

		"identity permission for service payments": {
			{Identity: auth.Patterns{"pay*"}}, {Write: auth.Patterns{"*"}, Identity: others.Write, Checks: true},
		},
		"write permission for service _hosts": {
			writes("_hosts"), {Read: auth.Patterns{"*"}, Write: auth.Patterns{"payments"}},
		},
	}
	bodies := map[string]string{
		"register": minimalInstance, "register_as": minimalInstance, "report_health": `{"status": "healthy"}`,
		"set_maintenance": `{"enabled": true}`, "batch": batchBody(register2), "acknowledge": `{"index": 1}`,
		"host_maintenance": `{"enabled": true}`, "set_policy": "{}",
		"abort_rollout": version2, "promote_rollout": version2, "retry_rollout": version2,
		"restore_snapshot": newFixture(t).get(api.PathSnapshot).wantStatus(200).Body.String(),
		"heartbeats":       `{"instances": [{"service": "payments", "id": "payments-1"}]}`,
		"failed_start":     failedStartBody,
		"certificate":      certificateRequest(t, "payments"),
		"create_token":     `{"name": "new", "permissions": {"metrics": true}}`,
	}
	forEachRoute(t, func(t *testing.T, name, method, path string) {
		synctest.Test(t, func(t *testing.T) {
			f, permission := newFixture(t, secure()), needs[name]
			if name == "certificate" {
				f = newFixture(t, withServicesCA(t))
			}
			if permission == "nothing" {
				f.call(method, path, "").wantStatus(200)
				return
			}
			if permission == "" {
				permission = "operator permission"
			}
			f.register("payments", "payments-1")
			f.setPolicy("payments")
			f.startRollout("payments")
			expired, revoked := f.tokenUntil("old", operator, time.Now()), f.token("gone", operator)
			f.propose(fsm.RevokeToken(revoked.id))
			enough, tooLittle := f.token("enough", permissions[permission][0]), testToken{}
			if permission != "any token" {
				tooLittle = f.token("little", permissions[permission][1])
			}
			switch name {
			case "watch", "calls", "call_series", "conditions", "transitions", "history_events", "prometheus_targets":
				path += "?service=payments"
			case "revoke_token":
				path = api.PathTokens + "/" + expired.id
			}

			unchanged := f.wantNoWrite()
			for _, header := range []string{
				"Accept: */*", "Authorization: Bearer wrong", "Authorization: Bearer " + string(auth.NewSecret()),
				expired.header, revoked.header,
			} {
				r := f.call(method, path, bodies[name], header)
				r.wantFailedWrite(api.CodeUnauthorized, outcomeOf(method))
				r.wantHeader("WWW-Authenticate", `Bearer realm="muster"`)
			}
			if permission != "any token" {
				p := f.call(method, path, bodies[name], tooLittle.header).wantProblem(api.CodeForbidden, permission)
				if got := missingPermission(p.MissingPermission); got != permission {
					t.Errorf("the refusal says that it needs %q, want %q", got, permission)
				}
			}
			unchanged()
			if len(f.node.membershipCalls) > 0 {
				t.Errorf("refused requests have made the calls %q", f.node.membershipCalls)
			}

			time.AfterFunc(time.Second, f.node.Node.BeginShutdown) // ends a watch
			r := f.call(method, path, bodies[name], enough.header)
			if r.Code >= 300 && r.problem().Code != api.CodeWatchNotFound {
				t.Errorf("with the permission, the status is %d: %s", r.Code, r.Body)
			}
			r.wantCommonHeaders()
		})
	})
}

func TestPublicServicesCanOnlyBeRead(t *testing.T) {
	forEachRoute(t, func(t *testing.T, name, method, path string) {
		f := newFixture(t, secure("pay*"))
		f.register("payments", "payments-1")
		f.setPolicy("payments")
		switch name {
		case "watch": // see TestAnonymousWatchDoesNotAcknowledge
		case "call_series":
			f.call(method, path+"?service=payments", "").wantProblem(api.CodeUnauthorized)
		case "healthz", "readyz", "services", "discover", "instance", "maintenance", "prometheus_targets", "openapi",
			"policy", "policies":
			f.call(method, path, "").wantStatus(200)
		default:
			f.call(method, path, "").wantProblem(api.CodeUnauthorized)
		}
	})
	f := newFixture(t, secure("pay*"))
	f.register("payments", "payments-1")
	f.get("/ui/").wantStatus(200)
	f.get("/v1/services/orders").wantProblem(api.CodeUnauthorized, "read permission for service orders")
	f.get("/v1/services/payments", f.token("orders", reads("orders")).header).wantStatus(200)
	f.get("/v1/services/payments", "Authorization: Bearer wrong").wantProblem(api.CodeUnauthorized)
}

func TestPublicOpensOnlyTheInstances(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		owner, other := n.token("owner", writes("payments")).header, n.token("other", reads("orders")).header
		n.register("payments", "payments-1", "pay-hidden")
		n.call("PUT", api.PathMaintenance("payments", "pay-hidden"), `{"enabled": true}`, owner).wantStatus(200)
		n.deregister("payments", "pay-hidden")
		const report = `{"calls": [{"from": "pay-hidden", "to": "payments", "period": "1m", "count": 1}]}`
		n.call("POST", api.PathHeartbeats, report, owner).wantStatus(200)
		defer n.watch("service=payments&caller=pay-hidden", owner).close()

		for _, path := range []string{
			api.PathTransitions, api.PathMaintenances, api.PathCalls, "/v1/services/payments/watchers",
			api.PathHistoryEvents,
		} {
			for _, header := range []string{owner, other, "Accept: */*"} {
				if body := n.get(path, header).Body.String(); strings.Contains(body,
					"pay-hidden") != (header == owner) {
					t.Errorf("%s has %s, want pay-hidden only for the owner", path, body)
				}
			}
		}
		n.get(history1, other).wantProblem(api.CodeForbidden, "read permission for service payments")

		time.AfterFunc(time.Second, func() { n.register("payments", "new") })
		time.AfterFunc(2*time.Second, n.node.Node.BeginShutdown) // ends the watch
		events := n.get(api.PathWatch + "?all=true&transitions=true").Body.String()
		if !strings.Contains(events, `"new"`) || strings.Contains(events, "transitions") {
			t.Errorf("the watch has sent %s, want the new instance and no transitions", events)
		}
	}, secure("pay*"))
}

func TestChangesOfOperatorsAreAlwaysLogged(t *testing.T) {
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
	f := newFixture(t, secure(), func(c *node.Config) { c.Logger = logger })
	admin := f.token("admin", operator)
	for range 40 {
		created := decode[api.CreatedToken](f.call("POST", api.PathTokens,
			`{"name": "new", "permissions": {"metrics": true}}`, admin.header))
		f.call("DELETE", api.PathTokens+"/"+created.ID, "", admin.header).wantStatus(200)
		f.call("DELETE", api.PathNodes+"/n2", "", admin.header).wantStatus(200)
	}
	if got := strings.Count(log.String(), `by="token admin (`+admin.id); got != 120 {
		t.Errorf("got %d lines with the operator, want 120:\n%s", got, &log)
	}
}

func TestListsShowOnlyReadableServices(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		admin, shop := n.token("admin", operator), n.token("shop", reads("pay*", "shop"))
		for _, service := range []string{"payments", "secret"} {
			n.register(service, "a", "b")
			n.setPolicy(service)
			for _, id := range []string{"a", "b"} {
				n.call("PUT", api.PathMaintenance(service, id), `{"enabled": true}`, admin.header).wantStatus(200)
			}
			n.deregister(service, "b") // Its maintenance is retained.
			for _, pair := range []string{
				`"from": "shop", "to": "` + service + `"`, `"from": "` + service + `", "to": "shop"`,
			} {
				n.call("POST", api.PathHeartbeats, `{"calls": [{`+pair+`, "period": "1m", "count": 1}]}`, admin.header).
					wantStatus(200)
			}
			defer n.watch("service=payments&caller="+service, admin.header).close()
		}
		check := func(what, text string) {
			t.Helper()
			if !strings.Contains(text, "payments") || strings.Contains(text, "secret") {
				t.Errorf("%s has %s, want payments and not secret", what, text)
			}
		}
		for _, path := range []string{
			api.PathServices, api.PathMaintenances, api.PathTransitions, api.PathCalls, api.PathPolicies,
			"/v1/services/payments/watchers", api.PathHistoryEvents, api.PathConditions,
		} {
			check(path, n.get(path, shop.header).wantStatus(200).Body.String())
			if all := n.get(path, admin.header).Body.String(); !strings.Contains(all, "secret") {
				t.Errorf("%s has %s for an operator, want secret too", path, all)
			}
		}
		n.get("/v1/services/secret", shop.header).wantProblem(api.CodeForbidden)
		n.get("/v1/services/missing", shop.header).wantProblem(api.CodeForbidden)

		w := n.watch("all=true&transitions=true", shop.header)
		start := time.Now()
		time.AfterFunc(time.Second, func() { n.register("secret", "c") })
		time.AfterFunc(2*time.Second, func() { n.register("payments", "c") })
		poll := n.get(api.PathTransitions+"?index="+n.get(api.PathSelf, shop.header).Header().Get(api.HeaderIndex),
			shop.header)
		check("a long poll", poll.Body.String())
		wantDuration(t, start, 2*time.Second)
		synctest.Wait()
		n.propose(fsm.RevokeToken(shop.id))
		events, _ := io.ReadAll(w.body)
		check("a watch", string(events))
	}, secure())
}

func TestItemsAreCheckedOneByOne(t *testing.T) {
	f := newFixture(t, secure())
	f.register("payments", "payments-1")
	f.register("orders", "o1")
	shop := f.token("shop", auth.Permissions{Write: auth.Patterns{"payments", "shop"}, Read: auth.Patterns{"orders"}})
	checker := f.token("checker", auth.Permissions{Write: auth.Patterns{"payments"}, Checks: true})
	const withCheck = `{"register": {"service": "payments", "address": "127.0.0.1", "port": 1, ` +
		`"checks": [{"type": "tcp"}]}}`
	unchanged := f.wantNoWrite()
	for _, c := range []struct{ method, path, body, needs string }{
		{
			"POST", api.PathBatch, batchBody(register2, `{"deregister": {"service": "orders", "id": "o1"}}`),
			"write permission for service orders",
		},
		{"POST", api.PathBatch, batchBody(register2, withCheck), "checks permission"},
		{
			"POST", api.PathHeartbeats,
			`{"instances": [{"service": "payments", "id": "payments-1"}, {"service": "orders", "id": "o1"}]}`,
			"write permission for service orders",
		},
		{"GET", api.PathWatch + "?service=payments&service=ledger", "", "read permission for service ledger"},
	} {
		p := f.call(c.method, c.path, c.body, shop.header).wantProblem(api.CodeForbidden, "token shop")
		if missingPermission(p.MissingPermission) != c.needs || p.Position == nil || *p.Position != 1 {
			t.Errorf("%s: got %+v, want position 1 and the permission %q", c.path, p, c.needs)
		}
	}
	f.get(api.PathWatch+"?all=true&ack=shop", shop.header).
		wantProblem(api.CodeForbidden, "read permission for all services")
	unchanged()
	f.call("POST", api.PathBatch, batchBody(register2, withCheck), checker.header).wantStatus(200)

	var reports []string
	for _, pair := range [][2]string{
		{"shop", "orders"}, {"script", "orders"}, {"orders", "payments"}, {"shop", "ledger"},
	} {
		reports = append(reports, `{"from": "`+pair[0]+`", "to": "`+pair[1]+`", "period": "1m", "count": 1}`)
	}
	f.call("POST", api.PathHeartbeats, `{"calls": [`+strings.Join(reports, ",")+`]}`, shop.header).wantStatus(200)
	calls := decode[api.CallList](f.get(api.PathCalls, f.token("admin", operator).header)).Calls
	if len(calls) != 2 || calls[0].From != "script" || calls[1].From != "shop" || calls[1].To != "orders" {
		t.Errorf("got the calls %+v, want only those of script and shop to orders", calls)
	}
}

func TestRevocationAndExpiryEndWaits(t *testing.T) {
	for _, path := range []string{
		"/v1/watch?service=payments", "/v1/services/payments?index=2&wait=5m",
		"/v1/services/payments?min_index=99&wait=5m",
		"/v1/transitions?index=2&wait=5m",
	} {
		for _, end := range []string{"revoked", "expired"} {
			synctest.Test(t, func(t *testing.T) {
				f, start := newFixture(t, secure()), time.Now()
				f.register("payments", "payments-1")
				token := f.tokenUntil("shop", reads("payments"), start.Add(2*time.Second))
				want := 2 * time.Second
				if end == "revoked" {
					want = time.Second
					time.AfterFunc(want, func() { f.propose(fsm.RevokeToken(token.id)) })
				}
				if r := f.get(path, token.header); !strings.HasPrefix(path, api.PathWatch) {
					r.wantProblem(api.CodeUnauthorized, end)
				}
				wantDuration(t, start, want)
			})
		}
	}
}

func TestRevocationEndsAWatchThatIsNotRead(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		shop, admin := n.token("shop", reads("payments")), n.token("admin", operator)
		conn := n.dial("GET /v1/watch?service=payments HTTP/1.1\r\nHost: n1\r\n" + shop.header + "\r\n\r\n")
		defer conn.Close()
		for _, want := range []int{1, 0} {
			time.Sleep(time.Second)
			if got := decode[api.WatcherList](n.get("/v1/services/payments/watchers",
				admin.header)).Watchers; len(got) != want {
				t.Errorf("got the watchers %+v, want %d", got, want)
			}
			n.propose(fsm.RevokeToken(shop.id))
		}
	}, secure())
}

func TestReadingDoesNotExtendARevokedWatch(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.registerLarge("payments", 5000) // about 20 pieces
		shop := n.token("shop", reads("payments"))
		conn := n.stall(1, "/v1/watch?service=payments", shop.header)[0]
		defer conn.Close()
		time.Sleep(2 * time.Second) // The next piece renews the deadline.
		n.propose(fsm.RevokeToken(shop.id))
		start := time.Now()
		for err := error(nil); err == nil; {
			time.Sleep(shutdownDelay / 5)
			_, err = io.CopyN(io.Discard, conn, pieceSize)
		}
		if elapsed := time.Since(start); elapsed > 2*shutdownDelay {
			t.Errorf("the watch has ended after %s, want about %s", elapsed, shutdownDelay)
		}
	}, secure())
}

func TestAnonymousWatchDoesNotAcknowledge(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "payments-1")
		w := n.watch("service=payments&ack=other")
		defer w.close()
		w.want("snapshot 1")
		n.call("DELETE", instance1+"?drain=5s", "", n.token("payments", writes("payments")).header).
			wantBody(`{"index":3,"confirmed":0,"unconfirmed":[]}`)
	}, secure("payments"))
}

func TestIdempotencyKeysBelongToTheirClient(t *testing.T) {
	f := newFixture(t, secure())
	put := func(name string, permissions auth.Permissions) result {
		return f.call("PUT", instance1, minimalInstance, "If-None-Match: *", "Idempotency-Key: k",
			f.token(name, permissions).header)
	}
	put("shop", writes("payments")).wantStatus(201)
	put("shop", writes("payments")).wantStatus(201) // after a rotation
	put("shop", writes("orders")).wantProblem(api.CodeForbidden)
	put("other", writes("payments")).wantProblem(api.CodePreconditionFailed)
}

func TestCreateUseAndRevokeAToken(t *testing.T) {
	var log bytes.Buffer
	logger := slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	f := newFixtureWith(t, Config{Logger: logger}, secure("web"), func(c *node.Config) { c.Logger = logger })
	admin := f.token("admin", operator).header
	const request = `{"name": "shop", "permissions": {"write": ["payments"], "read": ["ord*"]}, "expires_in": "1h"}`
	created := decode[api.CreatedToken](f.call("POST", api.PathTokens, request, admin).wantStatus(201))
	if created.ExpiresAt.Sub(created.CreatedAt) != time.Hour {
		t.Errorf("got %+v, want a token for an hour", created.Token)
	}
	shop, identity := "Authorization: bearer "+created.Secret, "token shop ("+created.ID+")"
	f.get(api.PathMe, shop).wantBody(`{"name":"shop","identity":"` + identity + `","permissions":` +
		`{"read":["ord*","payments","web"],"write":["payments"],` +
		`"checks":false,"metrics":false,"backup":false,"operator":false}}`)
	f.call("PUT", instance1, minimalInstance, shop).wantStatus(201)
	by := decode[api.TransitionList](f.get(history1, shop)).Transitions[0].By
	if by.Token != "shop" || by.TokenID != created.ID || by.Operator != "" {
		t.Errorf("the history names %+v, want %s", by, identity)
	}
	list, snapshot := f.get(api.PathTokens, admin), f.get(api.PathSnapshot, admin)
	if tokens := decode[api.TokenList](list).Tokens; len(tokens) != 2 || tokens[1].ID != created.ID {
		t.Errorf("got the tokens %+v, want admin and shop", tokens)
	}

	mistake := f.call("DELETE", api.PathTokens+"/"+created.Secret, "", admin)
	mistake.wantProblem(api.CodeInvalidRequest)
	f.call("DELETE", api.PathTokens+"/"+created.ID, "", admin).wantStatus(200)
	f.call("DELETE", api.PathTokens+"/"+created.ID, "", admin).wantProblem(api.CodeTokenNotFound)
	refusal := f.get(instance1, shop)
	refusal.wantProblem(api.CodeUnauthorized, "revoked")

	for _, text := range []string{
		log.String(), list.Body.String(), snapshot.Body.String(), mistake.Body.String(), refusal.Body.String(),
		f.get(api.PathMetrics, admin).Body.String(),
	} {
		if strings.Contains(text, created.Secret) {
			t.Errorf("the secret is in %q", text)
		}
	}
	for _, line := range []string{
		"token created", "token revoked", `"call":"save_snapshot"`, "unknown token (" + created.ID,
	} {
		if !strings.Contains(log.String(), line) {
			t.Errorf("%q is missing in the log:\n%s", line, &log)
		}
	}
}

func TestInvalidTokensAreNotCreated(t *testing.T) {
	f := newFixture(t, secure())
	admin := f.token("admin", operator).header
	defer f.wantNoWrite()()
	for body, field := range map[string]string{
		`{"name": "a b", "permissions": {"metrics": true}}`:                    "name",
		`{"name": "a", "permissions": {"checks": true}}`:                       "permissions",
		`{"name": "a", "permissions": {"read": ["*pay"]}}`:                     "permissions.read",
		`{"name": "a", "permissions": {"write": [""]}}`:                        "permissions.write",
		`{"name": "a", "permissions": {"metrics": true}, "expires_in": "-1s"}`: "expires_in",
	} {
		f.call("POST", api.PathTokens, body, admin).wantProblem(api.CodeInvalidRequest, field)
	}
	newFixture(t).call("POST", api.PathTokens, `{"name": "a", "permissions": {"operator": true}}`).
		wantProblem(api.CodeConflict, "tls-dir")
}

func TestRestoreAndTokens(t *testing.T) {
	old := newFixture(t, secure())
	saved := old.token("saved", operator)
	snapshot := old.get(api.PathSnapshot, saved.header).Body.String()

	f := newFixture(t, secure())
	present := f.token("present", operator)
	f.call("PUT", api.PathSnapshot+"?tokens=restore", snapshot, present.header).
		wantProblem(api.CodeConflict, "cannot restore tokens")
	f.call("PUT", api.PathSnapshot, snapshot, present.header).wantStatus(200)
	f.get(api.PathMe, present.header).wantStatus(200)
	f.get(api.PathMe, saved.header).wantProblem(api.CodeUnauthorized)

	for choice, want := range map[string]int{"keep": 0, "restore": 1} {
		f := newFixture(t)
		f.register("payments", "payments-1")
		f.call("PUT", api.PathSnapshot, snapshot).wantFailedWrite(api.CodeConflict, api.NotApplied, "tokens parameter")
		f.get(instance1).wantStatus(200)
		f.call("PUT", api.PathSnapshot+"?tokens=all", snapshot).wantProblem(api.CodeInvalidRequest, "tokens")
		f.call("PUT", api.PathSnapshot+"?tokens="+choice, snapshot).wantStatus(200)
		if got := f.node.Machine.Tokens().Len(); got != want {
			t.Errorf("with tokens=%s, the cluster has %d tokens, want %d", choice, got, want)
		}
	}
}

func TestConditionOfAPublicServiceShowsNeitherItsCallsNorItsHistory(t *testing.T) {
	f := newFixture(t, secure("pay*"))
	owner, other := f.token("owner", writes("pay*")).header, f.token("other", reads("orders")).header
	f.register("payments", "a")
	f.register("payroll", "a")
	f.call("DELETE", api.PathInstance("payroll", "a")+"?exit_status=1", "", owner).wantStatus(200)
	const report = `{"calls": [{"from": "web", "to": "payments", "period": "1m", "count": 2, "failed": 1}]}`
	f.call("POST", api.PathHeartbeats, report, owner).wantStatus(200)

	for header, want := range map[string][]api.Cause{
		owner: {api.CauseCallsFailing, api.CauseCrashed},
		other: {api.CauseMissingReports},
	} {
		var got []api.Cause
		for _, s := range decode[api.ConditionList](f.get(api.PathConditions+"?brief=true", header)).Services {
			got = append(got, s.Cause)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got the causes %q, want %q", got, want)
		}
	}
}
