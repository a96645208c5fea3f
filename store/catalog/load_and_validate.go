package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/memlimit"
)

const (
	// maxRetainedRecordBytes is enough for a retained maintenance with the longest reason, names
	// and client.
	maxRetainedRecordBytes = 4 * registry.MaxReasonBytes

	// maxYear is the last year that RFC 3339 can represent, with its four digits.
	maxYear = 9999
)

// Loader checks the records of the tables and builds a [State]. The records of each table must be
// sorted by key, and the instances must come before the services.
type Loader struct {
	// If Visit is set, the loader passes each instance to it, and builds a state without instances
	// and services. Visit may keep and change the instances.
	//
	// Visit is for backups, which come from outside, so the loader then validates all fields. The
	// node's own files are not validated like that: a stricter rule in a later version must not
	// keep the node from starting.
	Visit func(*registry.Instance)

	txn       *Txn
	outline   registry.Instance // reused for each record; see [codec.DecodeOutline]
	visited   codec.Hash        // see [Loader.VisitedHash]
	instances int
	services  []ServiceSummary // the services of the instances that were added
	complete  int              // number of services whose own record was added

	retained      []*RetainedMaintenance
	retainedBytes int
}

// ServiceSummary describes a service in a snapshot.
type ServiceSummary struct {
	Name      string `json:"name"`
	Index     uint64 `json:"index"` // of the last change
	Instances int    `json:"instances"`
}

// NewLoader returns a loader without records.
func NewLoader() *Loader { return &Loader{txn: NewState().Txn(), services: []ServiceSummary{}} }

func checkKey(key []byte, service, id string) error {
	if !registry.ValidName(service) || !registry.ValidName(id) {
		return fmt.Errorf("instance %q of service %q has an invalid name", id, service)
	}
	if !bytes.Equal(key, appendKey(make([]byte, 0, 128), service, id)) {
		return fmt.Errorf("instance %q of service %q is stored under the wrong key", id, service)
	}
	return nil
}

// AddInstance adds a record of [InstanceTable].
func (l *Loader) AddInstance(key, value []byte) error {
	i := &l.outline
	r := record(value)
	if err := codec.DecodeOutline(string(r), i); err != nil {
		return err
	}
	if err := checkKey(key, i.Service, i.ID); err != nil {
		return err
	}

	if n := len(l.services); n == 0 || l.services[n-1].Name != i.Service {
		// The name is a substring of the record. A copy does not keep the record in memory.
		l.services = append(l.services, ServiceSummary{Name: strings.Clone(i.Service)})
	}
	l.services[len(l.services)-1].Instances++
	l.instances++

	if l.Visit == nil {
		l.txn.store(operation.Change{New: i}, r)
		return nil
	}
	i = r.decode()
	if err := validateStored(i); err != nil {
		return fmt.Errorf("instance %q of service %q: %w", i.ID, i.Service, err)
	}
	l.visited.Add(i)
	l.Visit(i)
	return nil
}

// AddService adds a record of [ServiceTable].
func (l *Loader) AddService(key, value []byte) error {
	switch {
	case len(value) != serviceRecordBytes:
		return fmt.Errorf("service record is %d bytes long, expected %d", len(value), serviceRecordBytes)
	case l.complete == len(l.services) || string(key) < l.services[l.complete].Name:
		return fmt.Errorf("service %q has no instances", key)
	case string(key) != l.services[l.complete].Name:
		return l.errMissingService()
	}

	s := &l.services[l.complete]
	s.Index = binary.BigEndian.Uint64(value)
	changedAt := registry.Time(binary.BigEndian.Uint64(value[8:]))
	l.complete++
	if l.Visit == nil {
		l.txn.now = changedAt
		l.txn.RestoreServiceIndex(s.Name, s.Index)
	} else {
		l.visited.AddAll(serviceHash(s.Name, s.Index, changedAt))
	}
	return nil
}

func (l *Loader) errMissingService() error {
	return fmt.Errorf("service %q has instances but no service record", l.services[l.complete].Name)
}

// AddMaintenance adds a record of [MaintenanceTable].
func (l *Loader) AddMaintenance(key, value []byte) error {
	if len(value) > maxRetainedRecordBytes {
		return fmt.Errorf("maintenance record for deregistered instance %.100q exceeds the limit of %d bytes",
			key, maxRetainedRecordBytes)
	}
	m := new(RetainedMaintenance)
	if err := codec.Decode(value, m.fields); err != nil {
		return err
	}
	if l.Visit != nil {
		if err := validateRetained(m); err != nil {
			return fmt.Errorf("instance %q of service %q: invalid field %w", m.ID, m.Service, err)
		}
	}

	l.retainedBytes += m.size()
	if limit := memlimit.Maintenances.Bytes(memlimit.MaxInstances); l.retainedBytes > limit {
		return fmt.Errorf("too many maintenance records for deregistered instances (limit: %d bytes in total)", limit)
	}
	l.retained = append(l.retained, m)
	return checkKey(key, m.Service, m.ID)
}

// Services returns the services that were added, sorted by name.
func (l *Loader) Services() []ServiceSummary { return l.services }

// VisitedHash returns the hash of the records that the state lacks because of Visit.
func (l *Loader) VisitedHash() codec.Hash { return l.visited }

// Finish returns the state at an index. It returns an error if a service is missing, or if the
// number of instances differs.
func (l *Loader) Finish(index uint64, instances int) (*State, error) {
	if l.complete < len(l.services) {
		return nil, l.errMissingService()
	}
	if l.instances != instances {
		return nil, fmt.Errorf("found %d instances, expected %d", l.instances, instances)
	}
	l.txn.RestoreRetained(l.retained)
	l.txn.FinishRestore(index)
	return l.txn.Commit(), nil
}

// validateStored checks an instance of a backup: the fields of its registration, and the fields
// that operations have set since. It accepts every instance that valid operations can produce.
func validateStored(i *registry.Instance) error {
	if err := consulhost.ValidateID(i); err != nil {
		return err
	}
	if err := i.Validate(); err != nil {
		return err
	}

	if err := validateReport("", i.Status, ""); err != nil {
		return err
	}
	reportedStatus := cmp.Or(i.Reported.Status, registry.Healthy)
	if err := validateReport("", reportedStatus, i.Reported.Output); err != nil {
		return err
	}
	if err := registry.ValidateRegistrationID(i.ReportedBy); err != nil {
		return err
	}
	if err := i.Maintenance.Validate(); err != nil {
		return err
	}
	if err := validateReport("", registry.Unhealthy, i.FailingHostCheck); err != nil {
		return err
	}
	if err := ValidateTime("status_since", i.StatusSince); err != nil {
		return err
	}

	for _, c := range i.Checks {
		if err := validateReport(c.Name, c.Status, c.Output); err != nil {
			return err
		}
		if err := c.Reason.Validate(); err != nil {
			return err
		}
		if err := ValidateTime("changed_at", c.ChangedAt); err != nil {
			return err
		}
	}

	if i.Lease != nil {
		return ValidateTime("lease.expired_at", i.Lease.ExpiredAt)
	}
	if i.Expired {
		return &registry.InvalidError{Field: "expired", Reason: "requires a lease"}
	}
	return nil
}

// validateReport checks a stored status and output with the rules for a health report. The name of
// the check is empty for the whole instance.
func validateReport(check string, status registry.Status, output string) error {
	return registry.Report{Status: status, Output: output}.Validate(check)
}

// validateRetained checks a retained maintenance of a backup.
func validateRetained(m *RetainedMaintenance) error {
	maintenance := registry.Maintenance{Reason: m.Reason}
	if err := maintenance.Validate(); err != nil {
		return err
	}
	return ValidateTime("until", m.Until)
}

// ValidateTime refuses a time that clients could not read, because RFC 3339 has four digits for the
// year.
func ValidateTime(field string, t registry.Time) error {
	if year := t.Time().Year(); year < 0 || year > maxYear {
		return &registry.InvalidError{Field: field, Reason: "year must be between 0 and 9999"}
	}
	return nil
}
