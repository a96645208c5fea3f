// Package defaultbalancer makes the muster balancer the default for muster:/// targets. With grpc.WithDisableServiceConfig a
// resolver can't select a balancer, and gRPC's default, pick_first, would send all calls to one instance.
//
// Package grpc looks up its default during its own initialization. This package is initialized earlier, because it does not
// import package grpc, and Go initializes independent packages in the order of their import paths.
package defaultbalancer

import (
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/pickfirst"
)

// name is the scheme of the targets and the name of their balancer.
const name = "muster"

// PickFirst is gRPC's own builder of pick_first.
var PickFirst = register()

func register() balancer.Builder {
	original := balancer.Get(pickfirst.Name)
	if parser, ok := original.(balancer.ConfigParser); ok {
		balancer.Register(builder{original, parser})
	}
	return original
}

type builder struct {
	balancer.Builder
	balancer.ConfigParser
}

// Build implements [balancer.Builder]. Targets with other schemes get gRPC's unchanged pick_first.
func (b builder) Build(cc balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	if opts.Target.URL.Scheme == name {
		return balancer.Get(name).Build(cc, opts)
	}
	return b.Builder.Build(cc, opts)
}
