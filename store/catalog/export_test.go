package catalog

// The limits of the change log, for tests.
const (
	MaxTombstones      = maxTombstones
	MinChangedServices = minChangedServices
)

// ChangeLogSize returns how many bytes the change logs of the services and tombstones have: as the state counts them,
// and in fact. It also returns how many changed services the state remembers.
func (s *State) ChangeLogSize() (counted, bytes, changedServices int) {
	for service := range s.Services() {
		bytes += service.changes.bytes()
	}
	for service := range s.log.tombstones.ScanValues {
		bytes += service.changes.bytes()
	}
	return s.log.bytes, bytes, s.log.changed.newer.count + s.log.changed.older.count
}

// ChangeLogLen returns how many changes the service remembers.
func (s *Service) ChangeLogLen() int { return s.changes.newer.count + s.changes.older.count }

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
