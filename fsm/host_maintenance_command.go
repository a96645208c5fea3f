package fsm

import (
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

const kindHostMaintenanceChange = 'M'

// HostMaintenanceChange starts or ends the maintenance of a host; see [catalog.HostMaintenance].
// Key and By have the same meaning as in a [Write].
type HostMaintenanceChange struct {
	Key     string
	By      codec.Client
	Host    string // an IP address, or a name in lower case
	Enabled bool
	Reason  string
}

// Keys returns none. The change needs a log entry of its own, because it may change any instance.
func (HostMaintenanceChange) Keys() []string { return nil }

// MinVersion implements [Command].
func (HostMaintenanceChange) MinVersion() int { return 1 }

// Idempotent reports whether the change has an idempotency key.
func (h HostMaintenanceChange) Idempotent() bool { return h.Key != "" }

// Validate implements [Command].
func (h HostMaintenanceChange) Validate() error {
	record := catalog.HostMaintenance{Host: h.Host, Reason: h.Reason}
	if err := record.Validate(); err != nil {
		return err
	}
	if err := validateKey(h.Key); err != nil {
		return err
	}
	return h.By.Validate()
}

// Encode implements [Command].
func (h HostMaintenanceChange) Encode() []byte {
	return encodeCommand(kindHostMaintenanceChange, codec.Append(nil, h.fields))
}

func (h *HostMaintenanceChange) fields(c *codec.Coder) {
	codec.Sender(c, 1, "by", &h.By)
	codec.String(c, 2, "key", &h.Key)
	codec.String(c, 3, "host", &h.Host)
	codec.Bool(c, 4, "enabled", &h.Enabled)
	codec.String(c, 5, "reason", &h.Reason)
}

func decodeHostMaintenanceChange(b []byte) (Command, error) {
	var h HostMaintenanceChange
	err := codec.Decode(b, h.fields)
	return h, err
}

func (h HostMaintenanceChange) apply(t *txn) (Result, error) {
	content := HostMaintenanceChange{Host: h.Host, Enabled: h.Enabled, Reason: h.Reason}
	requested := registry.Maintenance{Enabled: h.Enabled, Reason: h.Reason}
	result, err := t.once(h.Key, content, func() error {
		return t.registry.SetHostMaintenance(t.entry.index, h.Host, requested)
	})
	t.followChanges(h.By)
	return result, err
}
