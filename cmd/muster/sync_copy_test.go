package main

import "testing"

func TestSyncFromARegistryExplainsWrongFlags(t *testing.T) {
	addr := serveCluster(t)
	for line, want := range map[string]string{
		"sync consul":                     "NAME",
		"sync consul dc1":                 "--service is required",
		"sync consul dc1 --service *web":  "--service",
		"sync consul dc1, --service web":  "NAME",
		"sync kubernetes prod":            "--from is required when not running in a Pod",
		"sync kubernetes prod --from a,b": "single URL",
	} {
		run(t, addr, line).wantError(exitUsage, want)
	}
}

func TestSyncRemovesItsCopiesWithoutTheSource(t *testing.T) {
	addr := serveCluster(t)
	const register = "register --address 127.0.0.1 --meta muster.owner=consul:"
	run(t, addr, register+"dc1 web --port 1").wantSuccess()
	run(t, addr, register+"dc2 web --port 2").wantSuccess()
	run(t, addr, register+"dc1 db --port 3").wantSuccess()
	run(t, addr, "register web --address 127.0.0.1 --port 4").wantSuccess()

	const remove = "sync consul dc1 --from-token-file missing --remove"
	wantNoWrite(t, addr, "", func() { run(t, addr, remove+" --dry-run").wantOutput("2 changes") })
	run(t, addr, remove+" --service d*").wantOutput("1 change", "127.0.0.1:3")
	run(t, addr, remove).wantOutput("1 change", "127.0.0.1:1")
	run(t, addr, "discover web --consistent").want(exitOK, `
ID           ADDRESS      ZONE  WEIGHT  STATUS   TAGS  FROM
127.0.0.1:2  127.0.0.1:2  -     100     healthy  -     consul:dc2
127.0.0.1:4  127.0.0.1:4  -     100     healthy  -     -
`)
}

func TestApplyNamesTheTagsThatAReplacedCopyHad(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "register web --id copy --address 127.0.0.1 --port 1 --tag a --tag b --meta muster.owner=consul:dc1").
		wantSuccess()
	const file = "{owner: web, instances: [{service: web, address: 127.0.0.1, port: 1, tags: [a]}]}"
	applyText(t, addr, file, "--dry-run").wantOutput(`replaces the copy from consul:dc1, dropping tags ["b"]`)
}
