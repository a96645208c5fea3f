package catalog

// The limits of the change log, for tests.
const (
	MaxTombstones      = maxTombstones
	MaxSmallChanges    = maxSmallChanges
	MinChangedServices = minChangedServices
)

// ChangeLogLen returns how many changes the services and tombstones remember: as the state counts them, and in fact. It
// also returns how many changed services the state remembers.
func (s *State) ChangeLogLen() (counted, changes, changedServices int) {
	for service := range s.Services() {
		changes += service.ChangeLogLen()
	}
	for service := range values(s.log.tombstones) {
		changes += service.ChangeLogLen()
	}
	return s.log.changes, changes, s.log.changed.len()
}

// ChangeLogLen returns how many changes the service remembers.
func (s *Service) ChangeLogLen() int { return s.changes.len() }

// Len returns how many subscriptions and waiters the catalog holds. A subscription to several services counts for each.
func (c *Catalog) Len() (subscriptions, waiters int) {
	c.subscriptions.mu.Lock()
	defer c.subscriptions.mu.Unlock()
	for _, subs := range c.subscriptions.byService {
		subscriptions += max(1, len(subs)) // An empty set would be a leak too.
	}
	c.waiters.mu.Lock()
	defer c.waiters.mu.Unlock()
	return subscriptions, len(c.waiters.queue)
}
