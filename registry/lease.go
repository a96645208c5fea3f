package registry

// Lease requires a client to send heartbeats for its instance. If none arrives for the TTL, the lease expires and the
// instance becomes unhealthy.
//
// Only a Muster server measures the TTL. A [Registry] stores the lease, but never lets it expire.
type Lease struct {
	TTL             Duration `json:"ttl" bexpr:"ttl"`
	DeregisterAfter Duration `json:"deregister_after,omitempty" bexpr:"deregister_after"` // after the expiry; 0 means never

	// ExpiredAt is when the registry recorded the expiry, or 0 unless [Instance.Expired]. The registry sets it.
	ExpiredAt Time `json:"expired_at,omitempty" bexpr:"-"`
}

func (l *Lease) validate() error {
	if l == nil {
		return nil
	}
	err := validateRange("lease.ttl", l.TTL, Duration(minLeaseTTL), Duration(maxLeaseTTL))
	if err != nil || l.DeregisterAfter == 0 {
		return err
	}
	lowest, highest := Duration(minDeregisterAfter), Duration(maxDeregisterAfter)
	return validateRange("lease.deregister_after", l.DeregisterAfter, lowest, highest)
}
