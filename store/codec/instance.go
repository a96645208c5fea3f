package codec

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/registry"
)

// AppendInstance appends an encoded instance to b.
func AppendInstance(b []byte, i *registry.Instance) []byte {
	return Append(b, func(c *Coder) { instanceFields(c, i) })
}

// DecodeInstance decodes what [AppendInstance] has appended; see [Decode]. It does not validate the
// instance. The result contains no part of b.
func DecodeInstance(b []byte) (*registry.Instance, error) {
	i := new(registry.Instance)
	if err := Decode(b, func(c *Coder) { instanceFields(c, i) }); err != nil {
		return nil, err
	}
	return i, nil
}

// DecodeOutline is like [DecodeInstance], but it overwrites i, and leaves out maps and lists of
// strings, such as the metadata and the tags. It still checks them, so it accepts the same records.
// The strings of i are parts of the record. It allocates little, which matters when a node loads
// all instances.
func DecodeOutline(record string, i *registry.Instance) error {
	c := coders.Get().(*Coder)
	c.outline = true
	c.out = append(c.out[:0], record...)
	c.at.strings = record
	*i = registry.Instance{}
	return c.decode(c.out, func(c *Coder) { instanceFields(c, i) })
}

// instanceFields describes an instance. Durations are in nanoseconds, times in milliseconds
// since 1970. A new field changes the hash of the state, so it may only be set when all nodes
// support it; see fsm.CommandVersion.
func instanceFields(c *Coder, i *registry.Instance) {
	c.ShareStrings()
	documentFields(c, i, true)
	String(c, 11, "status", &i.Status)
	report(c, 12, "reported", &i.Reported)
	maintenance(c, 13, "maintenance", &i.Maintenance)
	Number(c, 14, "create_index", &i.CreateIndex)
	Number(c, 15, "modify_index", &i.ModifyIndex)
	Number(c, 16, "incarnation", &i.Incarnation)
	Bool(c, 17, "expired", &i.Expired)
	Number(c, 18, "lease_index", &i.LeaseIndex)
	Number(c, 19, "status_since", &i.StatusSince)
	String(c, 20, "registration_id", &i.RegistrationID)
	Strings(c, 21, "superseded", &i.Superseded)
	String(c, 22, "failing_host_check", &i.FailingHostCheck)
	Optional(c, 23, "consul", &i.Consul, func(consul *registry.Consul) {
		String(c, 1, "host", &consul.Host)
		String(c, 2, "id", &consul.ID)
		Bool(c, 3, "agent", &consul.Agent)
		String(c, 4, "address", &consul.Address)
		Number(c, 5, "warning_weight", &consul.WarningWeight)
		String(c, 6, "details", &consul.Details)
	})
	String(c, 24, "display_name", &i.DisplayName)
	String(c, 25, "maintenance_by", &i.MaintenanceBy)
	String(c, 27, "reported_by", &i.ReportedBy)
	if c.decoding {
		i.ConsulAPI = i.Consul != nil // This field is derived, so it is not stored.
	}
}

// documentFields describes what the client has registered. The results of the checks and the time
// of the expiry are not a part of the document. But they are stored inside their check or lease, so
// withResults includes them here.
func documentFields(c *Coder, i *registry.Instance, withResults bool) {
	String(c, 1, "service", &i.Service)
	String(c, 2, "id", &i.ID)
	String(c, 3, "address", &i.Address)
	Number(c, 4, "port", &i.Port)
	String(c, 5, "zone", &i.Zone)
	Number(c, 6, "weight", &i.Weight)
	Strings(c, 7, "tags", &i.Tags)
	pairs(c, 8, "metadata", &i.Metadata)
	Optional(c, 9, "lease", &i.Lease, func(l *registry.Lease) {
		Number(c, 1, "ttl", &l.TTL)
		Number(c, 2, "deregister_after", &l.DeregisterAfter)
		if withResults {
			Number(c, 3, "expired_at", &l.ExpiredAt)
		}
	})
	List(c, 10, "checks", &i.Checks, func(check *registry.Check) { checkFields(c, check, withResults) })
	Bool(c, 26, "identity", &i.Identity)
}

func checkFields(c *Coder, check *registry.Check, withResults bool) {
	String(c, 1, "name", &check.Name)
	String(c, 2, "type", &check.Type)
	Number(c, 3, "port", &check.Port)
	Number(c, 4, "interval", &check.Interval)
	Number(c, 5, "timeout", &check.Timeout)
	Number(c, 6, "rise", &check.Rise)
	Number(c, 7, "fall", &check.Fall)
	String(c, 8, "path", &check.Path)
	String(c, 9, "method", &check.Method)
	pairs(c, 10, "headers", &check.Headers)
	Number(c, 11, "expect_status", &check.ExpectStatus)
	String(c, 12, "expect_body", &check.ExpectBody)
	String(c, 13, "grpc_service", &check.GRPCService)
	Bool(c, 14, "tls", &check.TLS)
	Bool(c, 15, "tls_skip_verify", &check.TLSSkipVerify)
	if withResults {
		String(c, 16, "status", &check.Status)
		String(c, 17, "output", &check.Output)
		Bool(c, 18, "preserved", &check.Preserved)
		Number(c, 19, "changed_at", &check.ChangedAt)
		Number(c, 20, "lease_index", &check.LeaseIndex)
	}
	Number(c, 21, "ttl", &check.TTL)
	Number(c, 22, "deregister_after", &check.DeregisterAfter)
	Optional(c, 23, "consul", &check.Consul, func(consul *registry.ConsulCheck) {
		String(c, 1, "name", &consul.Name)
		String(c, 2, "notes", &consul.Notes)
		String(c, 3, "address", &consul.Address)
		String(c, 4, "details", &consul.Details)
		String(c, 5, "server_name", &consul.ServerName)
		Bool(c, 6, "disable_redirects", &consul.DisableRedirects)
	})
	if withResults {
		String(c, 24, "reason", &check.Reason)
		Number(c, 25, "hold_time", &check.HoldTime)
	}
}

func report(c *Coder, number protowire.Number, name string, r *registry.Report) {
	message(c, number, name, func() {
		String(c, 1, "status", &r.Status)
		String(c, 2, "output", &r.Output)
	})
}

func maintenance(c *Coder, number protowire.Number, name string, m *registry.Maintenance) {
	message(c, number, name, func() {
		Bool(c, 1, "enabled", &m.Enabled)
		String(c, 2, "reason", &m.Reason)
		String(c, 3, "host", &m.Host)
	})
}
