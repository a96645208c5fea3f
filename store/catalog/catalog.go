// Package catalog keeps the services and instances of a node in memory.
package catalog

import "github.com/musterhq/muster/registry"

// These types move here from package registry in a later commit.
type (
	State        = registry.State
	Service      = registry.Service
	Txn          = registry.Txn
	Catalog      = registry.Catalog
	Subscription = registry.Subscription
	InstanceDiff = registry.InstanceDiff
	EncodingKey  = registry.EncodingKey
)

// NewState returns an empty state.
func NewState() *State { return registry.NewState() }

// New returns a catalog with a state.
func New(s *State) *Catalog { return registry.NewCatalog(s) }
