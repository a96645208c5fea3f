package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// These are the pauses before the addresses in Config.Join are contacted again. The short pause
	// applies while this node is alone or has no cluster. Otherwise the long pause applies: the
	// contacts then find the nodes again that gossip has lost in a long partition, which memberlist
	// does not do by itself.
	shortJoinPause = 250 * time.Millisecond
	longJoinPause  = 10 * time.Second

	// joinWarningDelay is how long a node may be alone before it logs a warning.
	joinWarningDelay = 5 * time.Second

	// firstJoinWait is how long a new node waits for the responses of all join addresses before it
	// decides which cluster to join.
	firstJoinWait = time.Second
)

// JoinNames reports whether a member of a cluster responds at a join address.
// The answer is only updated while this node has no cluster.
func (g *Gossip) JoinNames(clusterID string) bool {
	return slices.ContainsFunc(g.config.Join, func(address string) bool {
		clusters, ok := g.joinClusters.Load(address)
		return ok && slices.Contains(clusters.([]string), clusterID)
	})
}

// Run contacts the join addresses repeatedly, until ctx ends.
func (g *Gossip) Run(ctx context.Context) {
	nextWarning := time.Now().Add(joinWarningDelay)
	unresolved := map[string]bool{}
	for {
		failures := g.joinGossip(ctx)
		if ctx.Err() != nil {
			return
		}
		g.joinFailures.Store(&failures)
		g.warnUnresolved(failures, unresolved)

		hasJoinAddresses := len(g.config.Join) > 0
		alone := g.isAlone()
		searching := alone || g.Self().ClusterID == ""
		interval := longJoinPause
		if hasJoinAddresses && searching {
			interval = shortJoinPause
		}

		foundNobody := hasJoinAddresses && alone
		if foundNobody && time.Now().After(nextWarning) {
			g.log.Warn("no response from any join address; retrying",
				"join", g.config.Join, "errors", describeFailures(failures),
				"hint", "check that these are the gossip addresses of running nodes, and that TCP and UDP are allowed")
			nextWarning = time.Now().Add(6 * joinWarningDelay)
		}
		if !concurrent.Sleep(ctx, interval) {
			return
		}
	}
}

// isAlone reports whether gossip lists no node except this one.
func (g *Gossip) isAlone() bool { return len(g.Nodes()) <= 1 }

// joinFailure is why no node was found at an address in Config.Join.
type joinFailure struct {
	address string
	err     error
}

func describeFailures(failures []joinFailure) string {
	texts := make([]string, len(failures))
	for i, f := range failures {
		texts[i] = f.err.Error()
	}
	return strings.Join(texts, "; ")
}

// warnUnresolved logs each name that can't be resolved. It logs a name again only after the name
// could be resolved in between. The map logged has the names that were logged, and warnUnresolved
// updates it.
func (g *Gossip) warnUnresolved(failures []joinFailure, logged map[string]bool) {
	unresolved := map[string]bool{}
	for _, f := range failures {
		if _, ok := errors.AsType[*net.DNSError](f.err); !ok {
			continue
		}
		unresolved[f.address] = true
		if !logged[f.address] {
			g.log.Warn("failed to resolve join address; retrying", "address", f.address, "error", f.err,
				"hint", "check the join setting and this machine's DNS configuration")
		}
	}
	clear(logged)
	maps.Copy(logged, unresolved)
}

// joinGossip contacts all join addresses at the same time.
// It returns the failures in the order of the addresses.
func (g *Gossip) joinGossip(ctx context.Context) []joinFailure {
	failures := make([][]joinFailure, len(g.config.Join))
	var calls sync.WaitGroup
	for i, address := range g.config.Join {
		calls.Go(func() {
			endpoints, err := Resolve(ctx, address)
			if err != nil {
				failures[i] = append(failures[i], joinFailure{address: address, err: err})
			}

			var clusters []string
			for _, endpoint := range endpoints {
				if ctx.Err() != nil {
					return
				}
				clusterID, err := g.contact(endpoint.String())
				if err != nil {
					g.log.Debug("failed to contact join address", "address", endpoint, "error", err)
					failures[i] = append(failures[i], joinFailure{address: address, err: err})
				}
				clusters = append(clusters, clusterID)
			}
			g.joinClusters.Store(address, clusters)
		})
	}
	calls.Wait()
	return slices.Concat(failures...)
}

// contact joins the gossip of the node at an IP address, unless gossip knows it. While this node
// has no cluster, it also returns the cluster of that node.
func (g *Gossip) contact(endpoint string) (clusterID string, err error) {
	if !slices.ContainsFunc(g.Nodes(), func(n peer.Info) bool { return n.GossipAddr == endpoint }) {
		err = g.Join(endpoint)
	}
	if err != nil {
		return "", err
	}

	foundMembers := slices.ContainsFunc(g.Nodes(), func(n peer.Info) bool { return n.ClusterID != "" })
	if !foundMembers || g.Self().ClusterID != "" {
		return "", nil
	}
	return g.clusterAt(endpoint)
}

// Join contacts the node at a gossip address.
func (g *Gossip) Join(address string) error {
	list := g.list.Load()
	if list == nil {
		return errGossipStopped
	}
	return joinAt(list, address)
}

// joinAt exchanges the states of a memberlist and of the node at a gossip address.
func joinAt(list *memberlist.Memberlist, address string) error {
	_, err := list.Join([]string{address})
	type errorList interface {
		error
		WrappedErrors() []error
	}
	if all, ok := errors.AsType[errorList](err); ok && len(all.WrappedErrors()) > 0 {
		err = all.WrappedErrors()[0] // The message of the whole list of errors has several lines.
	}

	mentions := func(text string) bool { return err != nil && strings.Contains(err.Error(), text) }
	switch {
	case mentions("certificate"):
		return fmt.Errorf("%w; check that both nodes have certificates for the same cluster "+
			"and trust each other's CA in ca.crt", err)
	case mentions("decrypt"):
		return fmt.Errorf("%w; check that both nodes use the same gossip.keys file", err)
	case slices.ContainsFunc([]string{"invalid msgType", "EOF", "read tcp", "tls:"}, mentions):
		return fmt.Errorf("%w; check that this is a node's gossip address, "+
			"and that tls-dir is set on both nodes or on neither", err)
	}
	return err
}

// Resolve returns all IP addresses of a host:port. An empty host stands for all interfaces.
// The error names the address.
func Resolve(ctx context.Context, address string) ([]netip.AddrPort, error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("invalid address %q: must have the form host:port", address)
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("invalid address %q: port must be between 0 and 65535", address)
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", cmp.Or(host, "0.0.0.0"))
	if err != nil {
		return nil, fmt.Errorf("resolve %q: %w", address, err)
	}
	endpoints := make([]netip.AddrPort, len(ips))
	for i, ip := range ips {
		endpoints[i] = netip.AddrPortFrom(ip.Unmap(), uint16(port))
	}
	return endpoints, nil
}

// AwaitFirstJoin waits until all join addresses were contacted once, up to firstJoinWait. A new
// node must not take the first cluster that it finds for the only one.
func (g *Gossip) AwaitFirstJoin(ctx context.Context) {
	if len(g.config.Join) == 0 {
		return
	}
	start := time.Now()
	for g.joinFailures.Load() == nil && time.Since(start) < firstJoinWait {
		if !concurrent.Sleep(ctx, firstJoinWait/100) {
			return
		}
	}
}

// JoinProblem returns why gossip may not find the other nodes, or "".
func (g *Gossip) JoinProblem() string {
	failures := g.joinFailures.Load()
	switch {
	case g.Self().GossipAddr == "":
		return "cannot resolve the host name in the advertise-gossip setting"
	case failures == nil || len(g.config.Join) == 0:
		return ""
	case len(*failures) > 0:
		return "join addresses: " + describeFailures(*failures)
	case g.isAlone():
		return "the join setting lists only this node's own address"
	}
	return ""
}
