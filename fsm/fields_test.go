package fsm

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

// introducedIn has the fields and the types of checks that each command version has introduced. A node that does not
// know a field would drop it, and then have another state than the other nodes.
//
// Version 1 is that of Muster 0.1. Never change the entries of a released version. See
// docs/decisions/0028-fixed-formats.md.
var introducedIn = map[int]map[string]string{
	1: {
		"Instance": `Service ID Address Port Zone Weight Tags Metadata Identity DisplayName RegistrationID
			Status Expired FailingHostCheck StatusSince CreateIndex ModifyIndex Incarnation LeaseIndex MaintenanceBy
			ReportedBy Superseded`,
		"Instance.Lease":       "TTL DeregisterAfter ExpiredAt",
		"Instance.Reported":    "Status Output",
		"Instance.Maintenance": "Enabled Reason Host",
		"Instance.Consul":      "Host ID Agent Address WarningWeight Details",
		"Instance.Checks[]": `Name Type Port Interval Timeout Rise Fall DeregisterAfter TTL
			Path Method Headers ExpectStatus ExpectBody GRPCService TLS TLSSkipVerify
			Status Output Reason HoldTime Preserved ChangedAt LeaseIndex`,
		"Instance.Checks[].Consul": "Name Notes Address Details ServerName DisableRedirects",

		"Policy":          "Service Split AutoRollout PinHeader Timeout TryTimeout Retries ModifyIndex SplitSince",
		"Policy.Sticky":   "Header Cookie",
		"Policy.Routes[]": "Prefix Idempotent Timeout TryTimeout Retries",
		"Policy.Access":   "Allow Enforce",

		"Policy.Rollouts[]":                       "Version State Cap",
		"Policy.Rollouts[].RolloutDetails":        "ID StartedAt Since",
		"Policy.Rollouts[].RolloutDetails.Reason": "Code SupersededBy",
		"Policy.Rollouts[].RolloutDetails.Reason.Canary": `Calls Successful Failed Stalled ClientErrors Crashes
			Median P90`,
		"Policy.Rollouts[].RolloutDetails.Reason.Baseline": `Calls Successful Failed Stalled ClientErrors Crashes
			Median P90`,

		"CheckType": "http tcp grpc ttl",
	},
}

func TestEveryFieldHasACommandVersion(t *testing.T) {
	for _, f := range sample.InstanceFields() {
		var command Command
		if !f.SetByRegistry() {
			command = writeOf(sample.Register(*f.Alone()))
		}
		wantCommandVersion(t, f.Path, command)
	}
	for _, f := range sample.PolicyFields() {
		var command Command
		if !f.SetByRegistry() {
			command = PolicyChange{Policy: *f.Alone()}
		}
		wantCommandVersion(t, f.Path, command)
	}
}

func TestEveryCheckTypeHasACommandVersion(t *testing.T) {
	for _, checkType := range registry.CheckTypes() {
		i := sample.Checked(func(c *registry.Check) { *c = sample.CheckOfType(checkType) })
		wantCommandVersion(t, "CheckType."+string(checkType), writeOf(sample.Register(i)))
	}
}

// wantCommandVersion expects that introducedIn has a path, and that a command which uses it needs at least that
// version. The command is nil for a field that no client can set.
func wantCommandVersion(t *testing.T, path string, command Command) {
	t.Helper()
	switch version := versionOf(path); {
	case version == 0:
		t.Errorf("%s has no command version: add it to introducedIn in fsm/fields_test.go; "+
			"it needs a new CommandVersion", path)
	case version > CommandVersion:
		t.Errorf("%s needs command version %d: raise CommandVersion in fsm/command.go", path, version)
	case command != nil && command.MinVersion() < version:
		t.Errorf("%s would reach nodes that do not know it: make %T.MinVersion return %d for it",
			path, command, version)
	}
}

// versionOf returns the command version that has introduced a path, or 0.
func versionOf(path string) int {
	for version, parents := range introducedIn {
		for parent, names := range parents {
			for name := range strings.FieldsSeq(names) {
				if parent+"."+name == path {
					return version
				}
			}
		}
	}
	return 0
}
