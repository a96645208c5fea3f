package grpcresolver

import (
	"errors"
	"math"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/lb"
)

const (
	// loadTrailer holds the load report of a server, which is an OrcaLoadReport as protobuf.
	loadTrailer = "endpoint-load-metrics-bin"

	// pushbackTrailer holds the time after which a server that is overloaded accepts a retry.
	pushbackTrailer = "grpc-retry-pushback-ms"
)

// outcome returns what the end of a call says about the instance. The deadline is that of the caller, or zero.
func outcome(info *balancer.DoneInfo, deadline time.Time) lb.Outcome {
	o := lb.Outcome{Err: info.Err, Result: resultOf(info, deadline)}
	if reports := info.Trailer[loadTrailer]; len(reports) > 0 {
		o.Load, _ = parseLoad(reports[len(reports)-1]) // An invalid report counts as none.
	}
	return o
}

func resultOf(info *balancer.DoneInfo, deadline time.Time) lb.Result {
	if info.Err == nil {
		if !info.BytesSent { // The connection broke before the request was sent, and gRPC picks again.
			return lb.Neutral
		}
		return lb.Success
	}
	switch status.Code(info.Err) {
	case codes.Canceled:
		return lb.Neutral
	case codes.ResourceExhausted:
		return lb.Rejected
	case codes.Unavailable:
		if len(info.Trailer[pushbackTrailer]) > 0 {
			return lb.Rejected
		}
		return lb.Failure
	case codes.DeadlineExceeded:
		if deadline.IsZero() || time.Now().Before(deadline) {
			return lb.ServerError // The server says that a deadline of its own has passed.
		}
		return lb.Expired
	case codes.Internal, codes.DataLoss,
		codes.Unknown,       // for example, the server panicked
		codes.Unimplemented: // Another program uses the address, or only newer instances have the method.
		return lb.ServerError
	default: // The code says something about the request, for example NotFound.
		return lb.Success
	}
}

// recordingPicker records the outcome of each try, also if no instance can be called.
type recordingPicker struct {
	balancer.Picker
	recorder traffic.Recorder
	service  string
	streams  *streamMethods
}

// Pick implements [balancer.Picker].
func (p *recordingPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	picked, err := p.Picker.Pick(info)
	if err != nil {
		if !errors.Is(err, balancer.ErrNoSubConnAvailable) {
			p.recorder.RecordCall(p.service, traffic.NotMeasured, true)
		}
		return picked, err
	}
	stream := callOptionsOf(info.Ctx).stream || p.streams.has(info.FullMethodName)
	start, done := time.Now(), picked.Done
	picked.Done = func(end balancer.DoneInfo) {
		latency := time.Since(start)
		if stream {
			latency = traffic.NotMeasured
		}
		if result := resultOf(&end, time.Time{}); result != lb.Neutral {
			p.recorder.RecordCall(p.service, latency, result != lb.Success)
		}
		if done != nil {
			done(end)
		}
	}
	return picked, nil
}

// The fields of an OrcaLoadReport that are used. gRPC's package orca could parse it, but it depends on all messages of
// xDS.
const (
	orcaCPU          = 1 // double
	orcaNamedMetrics = 8 // map<string, double>
	orcaUtilization  = 9 // double
)

var errInvalidReport = errors.New("invalid load report")

// parseLoad parses a load report and ignores unknown fields.
func parseLoad(report string) (lb.Load, error) {
	var l lb.Load
	err := parseFields([]byte(report), func(field protowire.Number, number float64, data []byte) error {
		switch field {
		case orcaCPU:
			l.CPU = number
		case orcaUtilization:
			l.Utilization = number
		case orcaNamedMetrics:
			var name string
			var value float64
			err := parseFields(data, func(field protowire.Number, number float64, data []byte) error {
				if field == 1 {
					name = string(data)
				} else if field == 2 {
					value = number
				}
				return nil
			})
			switch name {
			case "in_flight":
				l.InFlight = value
			case "latency": // in seconds
				l.Latency = time.Duration(min(value, time.Hour.Seconds()) * float64(time.Second))
			}
			return err
		}
		return nil
	})
	if err != nil {
		return lb.Load{}, err
	}
	return l, nil
}

// parseFields calls f for each field of a message. number is set for doubles and data for strings and messages. Numbers
// that are negative or not finite are errors.
func parseFields(message []byte, f func(field protowire.Number, number float64, data []byte) error) error {
	for len(message) > 0 {
		field, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return errInvalidReport
		}
		message = message[n:]
		var number float64
		var data []byte
		switch kind {
		case protowire.Fixed64Type:
			var bits uint64
			bits, n = protowire.ConsumeFixed64(message)
			number = math.Float64frombits(bits)
		case protowire.BytesType:
			data, n = protowire.ConsumeBytes(message)
		default:
			n = protowire.ConsumeFieldValue(field, kind, message)
		}
		if n < 0 || !(number >= 0) || math.IsInf(number, 0) {
			return errInvalidReport
		}
		if err := f(field, number, data); err != nil {
			return err
		}
		message = message[n:]
	}
	return nil
}
