// Package operation defines the changes to one instance.
package operation

import "github.com/musterhq/muster/registry"

// These types move here from package registry in a later commit.
type (
	Operation         = registry.Operation
	Result            = registry.Result
	Precondition      = registry.Precondition
	Register          = registry.Register
	Deregister        = registry.Deregister
	ReportHealth      = registry.ReportHealth
	SetMaintenance    = registry.SetMaintenance
	UpdateCheck       = registry.UpdateCheck
	LeaseName         = registry.LeaseName
	ExpireLease       = registry.ExpireLease
	ReviveLease       = registry.ReviveLease
	DeregisterExpired = registry.DeregisterExpired
	Cause             = registry.Cause
	Change            = registry.Change
	Error             = registry.OperationError
)
