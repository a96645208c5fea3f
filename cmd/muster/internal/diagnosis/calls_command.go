package diagnosis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// callsInterval is the time between two updates of 'muster calls --watch'.
const callsInterval = 2 * time.Second

// Calls returns the command 'muster calls'.
func Calls(p *cli.Program) *cobra.Command {
	var watch bool
	var window time.Duration
	cmd := &cobra.Command{
		Use:   "calls [SERVICE]",
		Short: "Show call rates, failures and their causes",
		Long: `Show the traffic between all services, highest failure rate first, followed by the failing instances. If
a service is given, show its callers, its upstream services and its versions.

A call is one request by an application. Each time the request is sent counts as a "try". A try fails if it times out,
if the connection is refused or broken, or if the response has status 5xx or 429.

The FAILED column shows the percentage of calls that still failed after all retries. In the table of versions, it shows
the percentage of tries that failed. The RETRIES column shows the percentage of tries that were retries.

The statistics come from applications that make their calls through the Go SDK or 'muster proxy'. These applications
report every 5 seconds, or less often in a large registry.`,
		Example: `  muster calls
  muster calls payments --watch
  muster calls -o json | jq '.services[] | select(.failed_ratio > 0)'`,
		Args:              cli.OptionalArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			service := registry.FoldName(strings.Join(args, ""))
			call := apiclient.ListCalls(service, window)
			if watch {
				return watchCalls(cmd.Context(), p, call, service)
			}
			return cli.Send(cmd.Context(), p, call, func(r apiclient.Response[api.CallList]) string {
				return showCalls(p, r.Body, service)
			})
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false,
		"refresh every 2 seconds; with -o json, print each update as one line")
	cmd.Flags().DurationVar(&window, "window", callreport.RecentWindow, "time window for the statistics, at most 5m")
	return cmd
}

// watchCalls prints the calls until ctx ends. After the first response, it continues if a request
// fails.
func watchCalls(ctx context.Context, p *cli.Program, call apiclient.Call[api.CallList], service string) error {
	p.Connection.SetLongRunning(nil)
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	ctx, stop := cli.WithPipeClosed(ctx, p.Stdout)
	defer stop()
	for first := true; first || concurrent.Sleep(ctx, callsInterval); first = false {
		limited, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
		response, err := apiclient.Do(limited, client, call)
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			err = updateCalls(p, response.Body, service)
		case !first && !errors.Is(err, api.ErrUnauthorized):
			_, err = fmt.Fprintf(p.Stderr, "muster: %s; retrying\n", cli.ErrorMessage(err))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func updateCalls(p *cli.Program, list api.CallList, service string) error {
	if p.Connection.Format.Value != cli.FormatTable {
		return p.EncodeItem(list)
	}
	separator := "\n"
	if cli.IsTerminal(p.Stdout) {
		separator = "\x1b[H\x1b[2J" // clears the screen
	}
	return p.Print(list, separator+cli.LocalTime(time.Now())+"\n"+showCalls(p, list, service))
}

func showCalls(p *cli.Program, list api.CallList, service string) string {
	p.HintMissingReports(list)
	window, _ := time.ParseDuration(list.Window)
	if len(list.Calls) == 0 && len(list.Services) == 0 {
		p.Hintf("no calls were reported in the last %s; only the Go SDK and 'muster proxy' report calls",
			registry.Duration(window))
	}
	var summary, versions string
	if service != "" && len(list.Services) > 0 {
		s := list.Services[0]
		summary = fmt.Sprintf("%s in the last %s: %s calls/s, %s failed. %s of tries were retries.\n",
			service, registry.Duration(window), cli.FormatNumber(s.Rate),
			api.Percent(s.FailedRatio), api.Percent(s.RetryRatio))
		versions = showVersions(s)
	}
	sections := []string{summary, showPairs(list.Calls), versions, showFailures(list.Services)}
	return strings.Join(slices.DeleteFunc(sections, func(text string) bool { return text == "" }), "\n")
}

func worstFirst(a, b api.CallStats) int {
	return cmp.Or(
		cmp.Compare(b.FailedRatio, a.FailedRatio),
		cmp.Compare(b.RetryRatio, a.RetryRatio),
		cmp.Compare(b.P99, a.P99),
	)
}

func showPairs(calls []api.CallSummary) string {
	sorted := slices.SortedStableFunc(slices.Values(calls), func(a, b api.CallSummary) int {
		return worstFirst(a.CallStats, b.CallStats)
	})
	var rows [][]string
	for _, c := range sorted {
		rows = append(rows, []string{
			c.From, c.To, cli.FormatNumber(c.Rate), api.Percent(c.FailedRatio), api.Percent(c.RetryRatio),
			cli.ShowLatency(c.P99),
		})
	}
	header := []string{"CALLER", "SERVICE", "CALLS/S", "FAILED", "RETRIES", "P99"}
	return cli.NarrowTable(header, rows, "CALLER", "SERVICE")
}

func showVersions(s api.ServiceCalls) string {
	var rows [][]string
	for _, v := range s.Versions {
		var results []string
		for _, result := range api.Results {
			if count := v.Results[result]; count > 0 && result != api.ResultSuccess {
				results = append(results, fmt.Sprintf("%s: %d", result, count))
			}
		}
		rows = append(rows, []string{
			v.Version,
			strconv.FormatUint(v.Tries, 10),
			api.Percent(v.TrafficRatio),
			api.Percent(v.FailedRatio),
			cli.ShowLatency(v.P99),
			strings.Join(results, ", "),
		})
	}
	if len(rows) == 0 {
		return ""
	}
	return cli.NarrowTable([]string{"VERSION", "TRIES", "SHARE", "FAILED", "P99", "ERRORS"}, rows, "VERSION", "ERRORS")
}

// showFailures lists the instances that fail most, and the calls that found no instance.
func showFailures(services []api.ServiceCalls) string {
	sorted := slices.SortedStableFunc(slices.Values(services), func(a, b api.ServiceCalls) int {
		return worstFirst(a.CallStats, b.CallStats)
	})
	var rows [][]string
	for _, s := range sorted {
		if count := s.Results[api.ResultNoInstance]; count > 0 {
			rows = append(rows, []string{s.Service, "", strconv.FormatUint(count, 10), "no instance was available"})
		}
		for _, i := range s.Instances {
			if i.Failing {
				i.Cause += " (still failing)"
			}
			rows = append(rows, []string{s.Service, i.ID, strconv.FormatUint(i.FailedTries, 10), i.Cause})
		}
	}
	if len(rows) == 0 {
		return ""
	}
	header := []string{"SERVICE", "INSTANCE", "FAILED TRIES", "LAST CAUSE"}
	return cli.NarrowTable(header, rows, "SERVICE", "INSTANCE", "LAST CAUSE")
}
