package codec

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
)

// The field numbers of an instance and its parts. Numbers must not be reused. A new field changes the hash of the state, so
// it may only be set when all nodes support it; see fsm.CommandVersion.
//
// Zero values are left out, except in lists, and for a lease, which can be empty. Durations are in nanoseconds, times in
// milliseconds since 1970.
const (
	instanceService     protowire.Number = 1
	instanceID          protowire.Number = 2
	instanceAddress     protowire.Number = 3
	instancePort        protowire.Number = 4
	instanceZone        protowire.Number = 5
	instanceWeight      protowire.Number = 6
	instanceTag         protowire.Number = 7 // one for each tag
	instanceMetadata    protowire.Number = 8 // one for each pair
	instanceLease       protowire.Number = 9
	instanceCheck       protowire.Number = 10 // one for each check
	instanceStatus      protowire.Number = 11
	instanceReported    protowire.Number = 12
	instanceMaintenance protowire.Number = 13
	instanceCreateIndex protowire.Number = 14
	instanceModifyIndex protowire.Number = 15
	instanceIncarnation protowire.Number = 16
	instanceExpired     protowire.Number = 17
	instanceLeaseIndex  protowire.Number = 18
	instanceStatusSince protowire.Number = 19

	instanceRegistrationID protowire.Number = 20
	instanceSuperseded     protowire.Number = 21 // one for each registration ID

	leaseTTL             protowire.Number = 1
	leaseDeregisterAfter protowire.Number = 2
	leaseExpiredAt       protowire.Number = 3

	checkName          protowire.Number = 1
	checkType          protowire.Number = 2
	checkPort          protowire.Number = 3
	checkInterval      protowire.Number = 4
	checkTimeout       protowire.Number = 5
	checkRise          protowire.Number = 6
	checkFall          protowire.Number = 7
	checkPath          protowire.Number = 8
	checkMethod        protowire.Number = 9
	checkHeader        protowire.Number = 10 // one for each pair
	checkExpectStatus  protowire.Number = 11
	checkExpectBody    protowire.Number = 12
	checkGRPCService   protowire.Number = 13
	checkTLS           protowire.Number = 14
	checkTLSSkipVerify protowire.Number = 15
	checkStatus        protowire.Number = 16
	checkOutput        protowire.Number = 17
	checkPreserved     protowire.Number = 18
	checkChangedAt     protowire.Number = 19

	reportStatus protowire.Number = 1
	reportOutput protowire.Number = 2

	maintenanceEnabled protowire.Number = 1
	maintenanceReason  protowire.Number = 2

	causeEvidence protowire.Number = 1
	causeSeenBy   protowire.Number = 2 // one for each node
	causeChange   protowire.Number = 3 // one for each field

	changeField protowire.Number = 1
	changeOld   protowire.Number = 2
	changeNew   protowire.Number = 3
)

// AppendInstance appends an encoded instance to b.
func AppendInstance(b []byte, i *registry.Instance) []byte {
	b = appendDocument(b, i, true)
	b = appendText(b, instanceStatus, i.Status)
	b = appendReport(b, instanceReported, i.Reported)
	b = appendMaintenance(b, instanceMaintenance, i.Maintenance)
	b = appendNumber(b, instanceCreateIndex, i.CreateIndex)
	b = appendNumber(b, instanceModifyIndex, i.ModifyIndex)
	b = appendNumber(b, instanceIncarnation, i.Incarnation)
	b = appendBool(b, instanceExpired, i.Expired)
	b = appendNumber(b, instanceLeaseIndex, i.LeaseIndex)
	b = appendNumber(b, instanceStatusSince, i.StatusSince)
	b = appendText(b, instanceRegistrationID, i.RegistrationID)
	return appendTexts(b, instanceSuperseded, i.Superseded)
}

// appendDocument appends what the client has registered. The results of the checks and the time of the expiry are not a part
// of it, but stand among the other fields of a check or a lease.
func appendDocument(b []byte, i *registry.Instance, withResults bool) []byte {
	b = appendText(b, instanceService, i.Service)
	b = appendText(b, instanceID, i.ID)
	b = appendText(b, instanceAddress, i.Address)
	b = appendNumber(b, instancePort, i.Port)
	b = appendText(b, instanceZone, i.Zone)
	b = appendNumber(b, instanceWeight, i.Weight)
	b = appendTexts(b, instanceTag, i.Tags)
	b = appendPairs(b, instanceMetadata, i.Metadata)
	if i.Lease != nil {
		start := len(b)
		b = appendNumber(b, leaseTTL, i.Lease.TTL)
		b = appendNumber(b, leaseDeregisterAfter, i.Lease.DeregisterAfter)
		if withResults {
			b = appendNumber(b, leaseExpiredAt, i.Lease.ExpiredAt)
		}
		b = endMessage(b, start, instanceLease)
	}
	for n := range i.Checks {
		start := len(b)
		b = endMessage(appendCheck(b, &i.Checks[n], withResults), start, instanceCheck)
	}
	return b
}

func appendCheck(b []byte, c *registry.Check, withResults bool) []byte {
	b = appendText(b, checkName, c.Name)
	b = appendText(b, checkType, c.Type)
	b = appendNumber(b, checkPort, c.Port)
	b = appendNumber(b, checkInterval, c.Interval)
	b = appendNumber(b, checkTimeout, c.Timeout)
	b = appendNumber(b, checkRise, c.Rise)
	b = appendNumber(b, checkFall, c.Fall)
	b = appendText(b, checkPath, c.Path)
	b = appendText(b, checkMethod, c.Method)
	b = appendPairs(b, checkHeader, c.Headers)
	b = appendNumber(b, checkExpectStatus, c.ExpectStatus)
	b = appendText(b, checkExpectBody, c.ExpectBody)
	b = appendText(b, checkGRPCService, c.GRPCService)
	b = appendBool(b, checkTLS, c.TLS)
	b = appendBool(b, checkTLSSkipVerify, c.TLSSkipVerify)
	if withResults {
		b = appendText(b, checkStatus, c.Status)
		b = appendText(b, checkOutput, c.Output)
		b = appendBool(b, checkPreserved, c.Preserved)
		b = appendNumber(b, checkChangedAt, c.ChangedAt)
	}
	return b
}

func appendReport(b []byte, number protowire.Number, r registry.Report) []byte {
	if r == (registry.Report{}) {
		return b
	}
	start := len(b)
	b = appendText(b, reportStatus, r.Status)
	return endMessage(appendText(b, reportOutput, r.Output), start, number)
}

func appendMaintenance(b []byte, number protowire.Number, m registry.Maintenance) []byte {
	if m == (registry.Maintenance{}) {
		return b
	}
	start := len(b)
	b = appendBool(b, maintenanceEnabled, m.Enabled)
	return endMessage(appendText(b, maintenanceReason, m.Reason), start, number)
}

func appendCause(b []byte, number protowire.Number, c operation.Cause) []byte {
	if c.Evidence == "" && len(c.SeenBy) == 0 && len(c.Changes) == 0 {
		return b
	}
	start := len(b)
	b = appendText(b, causeEvidence, c.Evidence)
	b = appendTexts(b, causeSeenBy, c.SeenBy)
	for _, change := range c.Changes {
		start := len(b)
		b = appendText(b, changeField, change.Field)
		b = appendText(b, changeOld, change.Old)
		b = endMessage(appendText(b, changeNew, change.New), start, causeChange)
	}
	return endMessage(b, start, number)
}

// DecodeInstance decodes what [AppendInstance] has appended. It skips unknown fields, and does not validate the instance.
// The result contains no part of b. DecodeInstance can't panic or need much more memory than b, whatever b contains.
func DecodeInstance(b []byte) (*registry.Instance, error) {
	i := new(registry.Instance)
	if err := newMessage(b).each(instanceDecoder(i)); err != nil {
		return nil, corrupt(err)
	}
	return i, nil
}

func instanceDecoder(i *registry.Instance) func(Field) error {
	return func(f Field) error {
		switch f.Number {
		case instanceService:
			return decodeText(f, "service", &i.Service)
		case instanceID:
			return decodeText(f, "id", &i.ID)
		case instanceAddress:
			return decodeText(f, "address", &i.Address)
		case instancePort:
			return decodeNumber(f, "port", &i.Port)
		case instanceZone:
			return decodeText(f, "zone", &i.Zone)
		case instanceWeight:
			return decodeNumber(f, "weight", &i.Weight)
		case instanceTag:
			return decodeTexts(f, "tags", &i.Tags)
		case instanceMetadata:
			return decodePair(f, "metadata", &i.Metadata)
		case instanceLease:
			i.Lease = new(registry.Lease)
			return decodeLease(f, i.Lease)
		case instanceCheck:
			i.Checks = append(i.Checks, registry.Check{})
			return decodeCheck(f, &i.Checks[len(i.Checks)-1])
		case instanceRegistrationID:
			return decodeText(f, "registration_id", &i.RegistrationID)
		case instanceSuperseded:
			return decodeTexts(f, "superseded", &i.Superseded)
		case instanceStatus:
			return decodeText(f, "status", &i.Status)
		case instanceReported:
			return decodeReport(f, "reported", &i.Reported)
		case instanceMaintenance:
			return decodeMaintenance(f, &i.Maintenance)
		case instanceCreateIndex:
			return decodeNumber(f, "create_index", &i.CreateIndex)
		case instanceModifyIndex:
			return decodeNumber(f, "modify_index", &i.ModifyIndex)
		case instanceIncarnation:
			return decodeNumber(f, "incarnation", &i.Incarnation)
		case instanceExpired:
			return f.bool("expired", &i.Expired)
		case instanceLeaseIndex:
			return decodeNumber(f, "lease_index", &i.LeaseIndex)
		case instanceStatusSince:
			return decodeNumber(f, "status_since", &i.StatusSince)
		}
		return nil
	}
}

func decodeLease(f Field, l *registry.Lease) error {
	return f.message("lease", func(f Field) error {
		switch f.Number {
		case leaseTTL:
			return decodeNumber(f, "ttl", &l.TTL)
		case leaseDeregisterAfter:
			return decodeNumber(f, "deregister_after", &l.DeregisterAfter)
		case leaseExpiredAt:
			return decodeNumber(f, "expired_at", &l.ExpiredAt)
		}
		return nil
	})
}

func decodeCheck(f Field, c *registry.Check) error {
	return f.message("checks", func(f Field) error {
		switch f.Number {
		case checkName:
			return decodeText(f, "name", &c.Name)
		case checkType:
			return decodeText(f, "type", &c.Type)
		case checkPort:
			return decodeNumber(f, "port", &c.Port)
		case checkInterval:
			return decodeNumber(f, "interval", &c.Interval)
		case checkTimeout:
			return decodeNumber(f, "timeout", &c.Timeout)
		case checkRise:
			return decodeNumber(f, "rise", &c.Rise)
		case checkFall:
			return decodeNumber(f, "fall", &c.Fall)
		case checkPath:
			return decodeText(f, "path", &c.Path)
		case checkMethod:
			return decodeText(f, "method", &c.Method)
		case checkHeader:
			return decodePair(f, "headers", &c.Headers)
		case checkExpectStatus:
			return decodeNumber(f, "expect_status", &c.ExpectStatus)
		case checkExpectBody:
			return decodeText(f, "expect_body", &c.ExpectBody)
		case checkGRPCService:
			return decodeText(f, "grpc_service", &c.GRPCService)
		case checkTLS:
			return f.bool("tls", &c.TLS)
		case checkTLSSkipVerify:
			return f.bool("tls_skip_verify", &c.TLSSkipVerify)
		case checkStatus:
			return decodeText(f, "status", &c.Status)
		case checkOutput:
			return decodeText(f, "output", &c.Output)
		case checkPreserved:
			return f.bool("preserved", &c.Preserved)
		case checkChangedAt:
			return decodeNumber(f, "changed_at", &c.ChangedAt)
		}
		return nil
	})
}

func decodeReport(f Field, name string, r *registry.Report) error {
	return f.message(name, func(f Field) error {
		switch f.Number {
		case reportStatus:
			return decodeText(f, "status", &r.Status)
		case reportOutput:
			return decodeText(f, "output", &r.Output)
		}
		return nil
	})
}

func decodeMaintenance(f Field, m *registry.Maintenance) error {
	return f.message("maintenance", func(f Field) error {
		switch f.Number {
		case maintenanceEnabled:
			return f.bool("enabled", &m.Enabled)
		case maintenanceReason:
			return decodeText(f, "reason", &m.Reason)
		}
		return nil
	})
}

func decodeCause(f Field, c *operation.Cause) error {
	return f.message("cause", func(f Field) error {
		switch f.Number {
		case causeEvidence:
			return decodeText(f, "evidence", &c.Evidence)
		case causeSeenBy:
			return decodeTexts(f, "seen_by", &c.SeenBy)
		case causeChange:
			var change operation.FieldChange
			err := f.message("change", func(f Field) error {
				switch f.Number {
				case changeField:
					return decodeText(f, "field", &change.Field)
				case changeOld:
					return decodeText(f, "old", &change.Old)
				case changeNew:
					return decodeText(f, "new", &change.New)
				}
				return nil
			})
			c.Changes = append(c.Changes, change)
			return err
		}
		return nil
	})
}
