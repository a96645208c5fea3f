package main

import (
	nethttp "net/http"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

func TestExitStatusOfProblems(t *testing.T) {
	for code, want := range map[api.Code]int{
		api.CodeInvalidRequest:       exitUsage,
		api.CodeUnauthorized:         exitDenied,
		api.CodeForbidden:            exitDenied,
		api.CodeNotFound:             exitNotFound,
		api.CodeCheckNotFound:        exitNotFound,
		api.CodeWatchNotFound:        exitNotFound,
		api.CodeServiceNotFound:      exitNotFound,
		api.CodeInstanceNotFound:     exitNotFound,
		api.CodeNodeNotFound:         exitNotFound,
		api.CodeMethodNotAllowed:     exitFailed,
		api.CodeConflict:             exitConflict,
		api.CodePreconditionFailed:   exitConflict,
		api.CodeTooLarge:             exitFailed,
		api.CodeUnsupportedMediaType: exitFailed,
		api.CodeRateLimited:          exitFailed,
		api.CodeInternal:             exitFailed,
		api.CodeNotReady:             exitFailed,
		api.CodeNoLeader:             exitNoLeader,
		api.CodeTooStale:             exitFailed,
		api.CodeOverloaded:           exitFailed,
		api.CodeIndexNotReached:      exitTimeout,
		api.CodeTimeout:              exitTimeout,
		api.CodeDiskFull:             exitFailed,
	} {
		t.Run(string(code), func(t *testing.T) {
			addr := serveProblem(t, api.NewProblem(code, "the detail"))
			message := "muster: the detail\n"
			if code == api.CodeUnauthorized {
				message = "muster: the detail; set --token-file or MUSTER_TOKEN\n"
			}
			run(t, addr, "discover payments").wantError(want, message)
			run(t, addr, "deregister payments p1").wantError(want, message)
			if code == api.CodeUnauthorized {
				// This command uses the SDK, whose errors name its own settings by default.
				run(t, addr, "register payments --port 80 --ttl 10s --keep").wantError(want, message)
			}
		})
	}
	p := api.NewProblem(api.CodeNoLeader, "no leader any more (the write may or may not have been applied)")
	p.Outcome = api.OutcomeUnknown
	run(t, serveProblem(t, p), "deregister payments p1").
		wantError(exitNoLeader, fault.ErrOutcomeUnknown.Error())
}

func TestConnectionErrors(t *testing.T) {
	a, b := unusedAddress(t), unusedAddress(t)
	run(t, a+","+b, "services").wantError(exitUnreachable, a+", "+b+": connection refused", "--addr")
	run(t, "http://"+listen(t).Addr().String(), "services"+timeoutAfterConnecting).wantError(exitTimeout, "timed out")
	other := serveHandler(t, nethttp.NotFound)
	run(t, other, "services").wantError(exitFailed, other, "HTTP 404", "Muster node")
}

func TestUsageErrors(t *testing.T) {
	addr := serveCluster(t)
	for line, message := range map[string]string{
		"nosuch":                           `unknown command "nosuch"`,
		"services extra":                   `unexpected argument "extra"`,
		"discover":                         "missing SERVICE",
		"deregister payments":              "missing ID",
		"discover ..":                      `SERVICE: ".." is not a valid name`,
		"discover payments --status well":  "must be healthy, unhealthy, unknown or any",
		"discover payments --meta version": "must have the form key=value",
		"register payments --address a":    "--port is required",

		"register payments --address a --port x": `--port: invalid value "x": must be a decimal integer`,

		"register payments --address a --port 99999":            "port",
		"register p --address a --port 1 --id .x":               `--id: ".x" is not a valid name`,
		"register p --address a --port 1 --interval 5s":         "--interval requires --check-http",
		"register p --address a --port 1 --keep":                "--keep requires --ttl",
		"register p --address a --port 1 --deregister-after 1m": "--deregister-after requires --ttl",
		"deregister payments p1 --drain 0s":                     "--drain",
		"deregister payments p1 --drain -1s":                    "--drain",
		"deregister payments p1 --drain 61s":                    "--drain",
		"deregister payments p1 --drain soon":                   "--drain",
		"health payments p1 ill":                                `invalid status "ill"`,
		"maintenance payments p1 maybe":                         `invalid argument "maybe": must be on or off`,
		"maintenance payments p1 off --reason x":                "--reason can only be used with 'on'",
		"run web":                                               "nothing to do",
		"run web --port 80 --":                                  "missing command",
		"run web sh --port 80":                                  "missing command",
		"run --port 80 -- sh":                                   "SERVICE",
		"run web --check-tcp -- sh":                             "--port",
		"watch":                                                 "missing SERVICE",
		"watch payments --all":                                  "--all cannot be combined",
		"watch ..":                                              `SERVICE: ".." is not a valid name`,
		"watch payments --status sick":                          "--status",
		"watch payments --filter nosuch==1":                     "nosuch",
		"watch payments --consistent":                           "--consistent",
		"watch payments --addr ftp://x":                         "--addr",
		"services -o xml":                                       "must be table, json or yaml",
		"services --addr ftp://x":                               `node address "ftp://x"`,
		"services --addr http://h:1?v1":                         `node address "http://h:1?v1"`,
		"server":                                                "--data-dir is required",
		"server --data-dir x --addr http://h":                   "--addr has no effect on 'muster server'",
		"server --data-dir x --log-level loud":                  "must be debug, info, warn or error",
		"server --data-dir x --nonvoter":                        "--nonvoter requires --join",
		"server --data-dir x --peer-addr 127.0.0.1":             "host:port",

		"server --data-dir x --peer-addr 0.0.0.0:7301": "set --advertise-peer",

		"dev --nodes 10": "--nodes 10: must be between 1 and 9",
		"register p --address a --port 1 --weight 0":               "use 'muster maintenance'",
		"register p --address a --port 1 --id=":                    "--id must not be empty",
		"register p --address a --port 1 --check-tcp --interval 0": "--interval must not be 0",
		"run p --port 1 --ttl 0 -- sh":                             "--ttl must not be 0",
		"health p p1 unhealthy --check=":                           "--check must not be empty",
		"why --limit 0":                                            "--limit must not be 0",
		"services --timeout 0":                                     "--timeout must not be 0",
		"server --data-dir x --bootstrap-expect 0":                 "--bootstrap-expect must not be 0",
		"server --data-dir x --disk-reserve 0":                     "--disk-reserve must not be 0",
		"dev --http-port 65530":                                    "outside the range 1 to 65535",
	} {
		t.Run(line, func(t *testing.T) { run(t, addr, line).wantError(exitUsage, message, "--help' for usage") })
	}
}
