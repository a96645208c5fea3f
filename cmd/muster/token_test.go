package main

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
)

func TestRevokeOldKeepsTheNewestTokenOfAName(t *testing.T) {
	m := startSecureMesh(t)
	m.operator("token create other --read *").wantSuccess()
	m.operator("token revoke --old test").wantError(exitNotFound, "0 tokens")
	first := m.token("--read *")
	m.operator("token revoke --old test").wantError(exitNotFound, "1 token")
	run(t, m.addr, "services"+first).wantSuccess()

	second := m.token("--read *")
	newest := m.token("--read *")
	m.operator("token revoke --old test 0123456789abcdef").wantError(exitUsage, "mutually exclusive")
	m.operator("token revoke --old test").wantOutput("revoked token")
	run(t, m.addr, "services"+first).wantError(exitDenied, "revoked")
	run(t, m.addr, "services"+second).wantError(exitDenied, "revoked")
	run(t, m.addr, "services"+newest).wantSuccess()
	m.operator("token list").wantOutput("other")
}

func TestRevokeOldDoesNotKeepOnlyAnExpiredToken(t *testing.T) {
	addr := serveJSON(t, api.TokenList{Tokens: []api.Token{
		{ID: "0000000000000001", Name: "shop"},
		{ID: "0000000000000002", Name: "shop", ExpiresAt: time.Now().Add(-time.Hour)},
	}})
	run(t, addr, "token revoke --old shop").wantError(exitConflict, "has expired")
}

func TestBackupTokenSavesButDoesNotRestore(t *testing.T) {
	m := startSecureMesh(t)
	backup := m.token("--backup")
	file := filepath.Join(t.TempDir(), "backup.snapshot")
	run(t, m.addr, "snapshot save "+file+backup).wantOutput("saved")
	run(t, m.addr, "snapshot restore "+file+backup).wantError(exitDenied, "operator")
	run(t, m.addr, "token list"+backup).wantError(exitDenied, "operator")
}
