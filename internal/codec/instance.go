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
)

// AppendInstance appends an encoded instance to b.
func AppendInstance(b []byte, i *registry.Instance) []byte {
	b = appendDocument(b, i, true)
	b = AppendText(b, instanceStatus, i.Status)
	b = appendReport(b, instanceReported, i.Reported)
	b = appendMaintenance(b, instanceMaintenance, i.Maintenance)
	b = AppendNumber(b, instanceCreateIndex, i.CreateIndex)
	b = AppendNumber(b, instanceModifyIndex, i.ModifyIndex)
	b = AppendNumber(b, instanceIncarnation, i.Incarnation)
	b = appendBool(b, instanceExpired, i.Expired)
	b = AppendNumber(b, instanceLeaseIndex, i.LeaseIndex)
	b = AppendNumber(b, instanceStatusSince, i.StatusSince)
	b = AppendText(b, instanceRegistrationID, i.RegistrationID)
	return appendTexts(b, instanceSuperseded, i.Superseded)
}

// appendDocument appends what the client has registered. The results of the checks and the time of the expiry are not a part
// of it, but stand among the other fields of a check or a lease.
func appendDocument(b []byte, i *registry.Instance, withResults bool) []byte {
	b = AppendText(b, instanceService, i.Service)
	b = AppendText(b, instanceID, i.ID)
	b = AppendText(b, instanceAddress, i.Address)
	b = AppendNumber(b, instancePort, i.Port)
	b = AppendText(b, instanceZone, i.Zone)
	b = AppendNumber(b, instanceWeight, i.Weight)
	b = appendTexts(b, instanceTag, i.Tags)
	b = appendPairs(b, instanceMetadata, i.Metadata)
	if i.Lease != nil {
		start := len(b)
		b = AppendNumber(b, leaseTTL, i.Lease.TTL)
		b = AppendNumber(b, leaseDeregisterAfter, i.Lease.DeregisterAfter)
		if withResults {
			b = AppendNumber(b, leaseExpiredAt, i.Lease.ExpiredAt)
		}
		b = EndMessage(b, start, instanceLease)
	}
	for n := range i.Checks {
		start := len(b)
		b = EndMessage(appendCheck(b, &i.Checks[n], withResults), start, instanceCheck)
	}
	return b
}

func appendCheck(b []byte, c *registry.Check, withResults bool) []byte {
	b = AppendText(b, checkName, c.Name)
	b = AppendText(b, checkType, c.Type)
	b = AppendNumber(b, checkPort, c.Port)
	b = AppendNumber(b, checkInterval, c.Interval)
	b = AppendNumber(b, checkTimeout, c.Timeout)
	b = AppendNumber(b, checkRise, c.Rise)
	b = AppendNumber(b, checkFall, c.Fall)
	b = AppendText(b, checkPath, c.Path)
	b = AppendText(b, checkMethod, c.Method)
	b = appendPairs(b, checkHeader, c.Headers)
	b = AppendNumber(b, checkExpectStatus, c.ExpectStatus)
	b = AppendText(b, checkExpectBody, c.ExpectBody)
	b = AppendText(b, checkGRPCService, c.GRPCService)
	b = appendBool(b, checkTLS, c.TLS)
	b = appendBool(b, checkTLSSkipVerify, c.TLSSkipVerify)
	if withResults {
		b = AppendText(b, checkStatus, c.Status)
		b = AppendText(b, checkOutput, c.Output)
		b = appendBool(b, checkPreserved, c.Preserved)
		b = AppendNumber(b, checkChangedAt, c.ChangedAt)
	}
	return b
}

func appendReport(b []byte, number protowire.Number, r registry.Report) []byte {
	if r == (registry.Report{}) {
		return b
	}
	start := len(b)
	b = AppendText(b, reportStatus, r.Status)
	return EndMessage(AppendText(b, reportOutput, r.Output), start, number)
}

func appendMaintenance(b []byte, number protowire.Number, m registry.Maintenance) []byte {
	if m == (registry.Maintenance{}) {
		return b
	}
	start := len(b)
	b = appendBool(b, maintenanceEnabled, m.Enabled)
	return EndMessage(AppendText(b, maintenanceReason, m.Reason), start, number)
}

// AppendCause appends a cause to b as a field with the given number, unless the cause is empty.
func AppendCause(b []byte, number protowire.Number, c operation.Cause) []byte {
	if c.Evidence == "" && len(c.SeenBy) == 0 {
		return b
	}
	start := len(b)
	b = AppendText(b, causeEvidence, c.Evidence)
	b = appendTexts(b, causeSeenBy, c.SeenBy)
	return EndMessage(b, start, number)
}

// DecodeInstance decodes what [AppendInstance] has appended. It skips unknown fields, and does not validate the instance.
// The result contains no part of b. DecodeInstance can't panic or need much more memory than b, whatever b contains.
func DecodeInstance(b []byte) (*registry.Instance, error) {
	i := new(registry.Instance)
	if err := Decode(b, instanceDecoder(i)); err != nil {
		return nil, err
	}
	return i, nil
}

func instanceDecoder(i *registry.Instance) func(Field) error {
	return func(f Field) error {
		switch f.Number {
		case instanceService:
			return DecodeText(f, "service", &i.Service)
		case instanceID:
			return DecodeText(f, "id", &i.ID)
		case instanceAddress:
			return DecodeText(f, "address", &i.Address)
		case instancePort:
			return DecodeNumber(f, "port", &i.Port)
		case instanceZone:
			return DecodeText(f, "zone", &i.Zone)
		case instanceWeight:
			return DecodeNumber(f, "weight", &i.Weight)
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
			return DecodeText(f, "registration_id", &i.RegistrationID)
		case instanceSuperseded:
			return decodeTexts(f, "superseded", &i.Superseded)
		case instanceStatus:
			return DecodeText(f, "status", &i.Status)
		case instanceReported:
			return decodeReport(f, "reported", &i.Reported)
		case instanceMaintenance:
			return decodeMaintenance(f, &i.Maintenance)
		case instanceCreateIndex:
			return DecodeNumber(f, "create_index", &i.CreateIndex)
		case instanceModifyIndex:
			return DecodeNumber(f, "modify_index", &i.ModifyIndex)
		case instanceIncarnation:
			return DecodeNumber(f, "incarnation", &i.Incarnation)
		case instanceExpired:
			return f.bool("expired", &i.Expired)
		case instanceLeaseIndex:
			return DecodeNumber(f, "lease_index", &i.LeaseIndex)
		case instanceStatusSince:
			return DecodeNumber(f, "status_since", &i.StatusSince)
		}
		return nil
	}
}

func decodeLease(f Field, l *registry.Lease) error {
	return f.Message("lease", func(f Field) error {
		switch f.Number {
		case leaseTTL:
			return DecodeNumber(f, "ttl", &l.TTL)
		case leaseDeregisterAfter:
			return DecodeNumber(f, "deregister_after", &l.DeregisterAfter)
		case leaseExpiredAt:
			return DecodeNumber(f, "expired_at", &l.ExpiredAt)
		}
		return nil
	})
}

func decodeCheck(f Field, c *registry.Check) error {
	return f.Message("checks", func(f Field) error {
		switch f.Number {
		case checkName:
			return DecodeText(f, "name", &c.Name)
		case checkType:
			return DecodeText(f, "type", &c.Type)
		case checkPort:
			return DecodeNumber(f, "port", &c.Port)
		case checkInterval:
			return DecodeNumber(f, "interval", &c.Interval)
		case checkTimeout:
			return DecodeNumber(f, "timeout", &c.Timeout)
		case checkRise:
			return DecodeNumber(f, "rise", &c.Rise)
		case checkFall:
			return DecodeNumber(f, "fall", &c.Fall)
		case checkPath:
			return DecodeText(f, "path", &c.Path)
		case checkMethod:
			return DecodeText(f, "method", &c.Method)
		case checkHeader:
			return decodePair(f, "headers", &c.Headers)
		case checkExpectStatus:
			return DecodeNumber(f, "expect_status", &c.ExpectStatus)
		case checkExpectBody:
			return DecodeText(f, "expect_body", &c.ExpectBody)
		case checkGRPCService:
			return DecodeText(f, "grpc_service", &c.GRPCService)
		case checkTLS:
			return f.bool("tls", &c.TLS)
		case checkTLSSkipVerify:
			return f.bool("tls_skip_verify", &c.TLSSkipVerify)
		case checkStatus:
			return DecodeText(f, "status", &c.Status)
		case checkOutput:
			return DecodeText(f, "output", &c.Output)
		case checkPreserved:
			return f.bool("preserved", &c.Preserved)
		case checkChangedAt:
			return DecodeNumber(f, "changed_at", &c.ChangedAt)
		}
		return nil
	})
}

func decodeReport(f Field, name string, r *registry.Report) error {
	return f.Message(name, func(f Field) error {
		switch f.Number {
		case reportStatus:
			return DecodeText(f, "status", &r.Status)
		case reportOutput:
			return DecodeText(f, "output", &r.Output)
		}
		return nil
	})
}

func decodeMaintenance(f Field, m *registry.Maintenance) error {
	return f.Message("maintenance", func(f Field) error {
		switch f.Number {
		case maintenanceEnabled:
			return f.bool("enabled", &m.Enabled)
		case maintenanceReason:
			return DecodeText(f, "reason", &m.Reason)
		}
		return nil
	})
}

// DecodeCause decodes the field that [AppendCause] has appended.
func DecodeCause(f Field, c *operation.Cause) error {
	return f.Message("cause", func(f Field) error {
		switch f.Number {
		case causeEvidence:
			return DecodeText(f, "evidence", &c.Evidence)
		case causeSeenBy:
			return decodeTexts(f, "seen_by", &c.SeenBy)
		}
		return nil
	})
}
