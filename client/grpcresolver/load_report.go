package grpcresolver

import (
	"errors"
	"math"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/lb"
)

// loadTrailer holds the load report of a server, which is an OrcaLoadReport as protobuf.
const loadTrailer = "endpoint-load-metrics-bin"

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
