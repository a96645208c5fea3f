package release

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
)

// Split returns the command 'muster split'.
func Split(p *cli.Program) *cobra.Command {
	var remove bool
	cmd := &cobra.Command{
		Use:   "split SERVICE [VERSION=PERCENT... | --clear]",
		Short: "Show or set the traffic split between versions of a service",
		Long: `Set the share of traffic that each version of a service receives, in steps of 0.01 percent. An instance's
version is taken from its 'version' metadata key. The remaining traffic is divided among the versions that are not
listed in the split.

The command changes only the shares that you specify, and leaves the rest of the policy as it is. It waits up to
5 seconds for callers to acknowledge the change.

If a version has no healthy instances, its share goes to the other versions. A version set to 0 receives traffic
only if all other versions are down. The command fails if the split would leave every running version at 0, or if the
service has automatic rollouts enabled.

If no shares are given, the command shows the current split along with call statistics for the last minute.`,
		Example: `  muster split payments 2.4=0     # before 2.4 starts
  muster split payments 2.4=10
  muster split payments
  muster split payments --clear`,
		Args: func(cmd *cobra.Command, args []string) error {
			return cli.ExactArgs("SERVICE")(cmd, args[:min(len(args), 1)])
		},
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			shares, err := parseShares(args[1:])
			if err != nil {
				return err
			}
			return p.WithService(cmd.Context(), args[0], func(s cli.Service) error {
				// With automatic rollouts, there is no manual split for --clear to remove.
				if remove && s.Policy.RolloutDuration() == 0 {
					s.Policy.Split = nil
				} else if len(shares) == 0 {
					return showSplit(cmd.Context(), p, s)
				}
				return addShares(cmd.Context(), p, s, shares)
			})
		},
	}
	cmd.Flags().BoolVar(&remove, "clear", false, "remove the existing split before applying any new shares")
	return cmd
}

func parseShares(args []string) (registry.Split, error) {
	shares := registry.Split{}
	for _, arg := range args {
		version, percent, found := strings.CutLast(arg, "=")
		share, ok := parsePercent(percent)
		if !found || !ok {
			return nil, cli.Usagef("invalid argument %q: "+
				"must be VERSION=PERCENT, such as 2.4=10, with a percentage from 0 to 100 in steps of 0.01", arg)
		}
		if _, twice := shares[version]; twice {
			return nil, cli.Usagef("version %q is specified more than once", version)
		}
		shares[version] = share
	}
	return shares, nil
}

// fullShare is the highest share, in percent.
const fullShare = 100

var validPercent = regexp.MustCompile(`^\d+(\.\d\d?)?%?$`)

func parsePercent(text string) (percent float64, ok bool) {
	percent, _ = strconv.ParseFloat(strings.TrimSuffix(text, "%"), 64)
	return percent, validPercent.MatchString(text) && percent <= fullShare
}

func addShares(ctx context.Context, p *cli.Program, s cli.Service, shares registry.Split) error {
	next := s.Policy
	next.Split = registry.Split{}
	maps.Copy(next.Split, s.Policy.Split)
	maps.Copy(next.Split, shares)
	if err := new(next.Normalize()).Validate(); err != nil {
		return fmt.Errorf("%w; the resulting split would be %s; add --clear to discard the existing traffic split",
			err, escape.Line(next.Split.String()))
	}
	call := apiclient.SetPolicy(next, cli.PolicyAckTimeout)
	err := cli.Send(ctx, p, call, func(r apiclient.Response[api.PolicyResponse]) string {
		for _, version := range slices.Sorted(maps.Keys(shares)) {
			if _, registered := s.Healthy[version]; !registered && shares[version] == 0 {
				p.Hintf("no instance has version %q yet; the registered versions are %q",
					version, slices.Sorted(maps.Keys(s.Healthy)))
			}
		}
		p.HintIneffectiveShares(s, r.Body.Split)
		change := "removed the traffic split for " + next.Service
		if split := r.Body.Split.String(); split != "" {
			change = fmt.Sprintf("set the traffic split for %s to %s", next.Service, split)
		}
		return fmt.Sprintf("%s (index %d)\n%s", change, r.Index, cli.ShowDrain(r.Body.DrainResult))
	})
	// A split that leaves every running version at 0 is a conflict. Discarding the existing shares
	// can only help if another version is there to take the traffic.
	if len(s.Policy.Split) > 0 && hasSeveralVersions(s.Instances) {
		return cli.HintIf(err, fault.ErrConflict, "add --clear to discard the existing traffic split")
	}
	return err
}

func hasSeveralVersions(instances []*registry.Instance) bool {
	return slices.ContainsFunc(instances, func(i *registry.Instance) bool {
		return i.Version() != instances[0].Version()
	})
}

// showSplit lists the versions that have a share or instances.
func showSplit(ctx context.Context, p *cli.Program, s cli.Service) error {
	if err := checkServiceExists(s); err != nil {
		return err
	}
	split := s.Policy.EffectiveSplit(slices.Values(s.Instances))
	measured := map[string][]string{}
	p.HintTrouble(ctx, s.Policy.Service)
	for _, calls := range p.RecentCalls(ctx, s.Policy.Service) {
		for _, v := range calls.Versions {
			measured[v.Version] = []string{
				strconv.FormatUint(v.Tries, 10), api.Percent(v.TrafficRatio), api.Percent(v.FailedRatio),
				cli.ShowLatency(v.P99),
			}
		}
	}

	header := []string{"VERSION", "SHARE", "HEALTHY", "TRIES", "MEASURED", "FAILED", "P99"}
	versions := slices.AppendSeq(slices.Collect(maps.Keys(split)), maps.Keys(s.Healthy))
	slices.Sort(versions)
	var rows [][]string
	for _, version := range slices.Compact(versions) {
		share := fmt.Sprintf("%g%%", split.Share(version))
		if _, listed := split[version]; !listed {
			share = "rest:" + share
		}
		cells := []string{cmp.Or(version, `""`), share, strconv.Itoa(s.Healthy[version])}
		row := make([]string, len(header)) // The last cells stay empty for a version without calls.
		copy(row, append(cells, measured[version]...))
		rows = append(rows, row)
	}
	if s.Policy.RolloutDuration() > 0 {
		p.Hintf("the split is managed by automatic rollouts; see '%s'",
			escape.Command("muster rollout status %s", s.Policy.Service))
	}
	p.HintIneffectiveShares(s, split)
	return p.Print(s.Policy, cli.NarrowTable(header, rows, "VERSION"))
}

func checkServiceExists(s cli.Service) error {
	hasPolicy := s.Policy.ModifyIndex != 0
	if hasPolicy || len(s.Healthy) > 0 {
		return nil
	}
	return fmt.Errorf("%w: %q has neither instances nor a policy", registry.ErrServiceNotFound, s.Policy.Service)
}
