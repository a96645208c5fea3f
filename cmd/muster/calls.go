package main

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
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
)

// callsInterval is the time between two updates of 'muster calls --watch'.
const callsInterval = 2 * time.Second

func (p *program) calls() *cobra.Command {
	var watch bool
	var window time.Duration
	cmd := &cobra.Command{
		Use:   "calls [SERVICE]",
		Short: "Show which calls fail, and why",
		Long: `List the calls between all services, the worst first, and the instances that fail. With a service, show its callers, the
services that it calls, and its versions.

A call has one or more tries. FAILED counts the calls that failed after all retries. RETRIES is the share of tries that were retries.
A try fails with the status 5xx or 429, with a refused or broken connection, or with a timeout.

The figures come from applications that call through the Go SDK or 'muster proxy'. They report every 5 seconds, or less often in a
large registry.`,
		Example: `  muster calls
  muster calls payments --watch
  muster calls -o json | jq '.services[] | select(.failed > 0)'`,
		Args:              optionalArgs("SERVICE"),
		ValidArgsFunction: p.completeService,
		RunE: func(cmd *cobra.Command, args []string) error {
			service := registry.FoldName(strings.Join(args, ""))
			call := apiclient.ListCalls(service, window)
			if watch {
				return p.watchCalls(cmd.Context(), call, service)
			}
			return send(cmd.Context(), p, call, func(r apiclient.Response[api.CallList]) string { return p.showCalls(r.Body, service) })
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "update every 2 seconds; -o json prints one line each time")
	cmd.Flags().DurationVar(&window, "window", callreport.RecentWindow, "time that the figures cover, at most 5m")
	return cmd
}

// watchCalls prints the calls until ctx ends. After the first response, it continues if a request fails.
func (p *program) watchCalls(ctx context.Context, call apiclient.Call[api.CallList], service string) error {
	client, err := p.connection.client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, stop := untilClosed(ctx, p.stdout)
	defer stop()
	for first := true; first || concurrent.Sleep(ctx, callsInterval); first = false {
		limited, cancel := context.WithTimeout(ctx, p.connection.timeout)
		response, err := apiclient.Do(limited, client, call)
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			err = p.updateCalls(response.Body, service)
		case !first && !errors.Is(err, api.ErrUnauthorized):
			_, err = fmt.Fprintf(p.stderr, "muster: %s; trying again\n", errorMessage(err))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *program) updateCalls(list api.CallList, service string) error {
	if p.connection.format.value != formatTable {
		return p.encodeItem(list)
	}
	separator := "\n"
	if isTerminal(p.stdout) {
		separator = "\x1b[H\x1b[2J" // clears the screen
	}
	p.hints = nil
	return p.print(list, separator+localTime(time.Now())+"\n"+p.showCalls(list, service))
}

func (p *program) showCalls(list api.CallList, service string) string {
	p.hintMissingReports(list)
	window, _ := time.ParseDuration(list.Window)
	if len(list.Calls) == 0 && len(list.Services) == 0 {
		p.hintf("no calls were reported in the last %s; only the Go SDK and 'muster proxy' report them", registry.Duration(window))
	}
	var summary, versions string
	if service != "" && len(list.Services) > 0 {
		s := list.Services[0]
		summary = fmt.Sprintf("%s in the last %s: %s calls/s, %s failed. %s of the tries were retries.\n",
			service, registry.Duration(window), figure(s.Rate), api.Percent(s.Failed), api.Percent(s.Retries))
		versions = showVersions(s)
	}
	sections := []string{summary, showPairs(list.Calls), versions, showFailures(list.Services)}
	return strings.Join(slices.DeleteFunc(sections, func(text string) bool { return text == "" }), "\n")
}

// recentCalls returns the calls to one service or to all, for the table of another command. It adds a hint about
// failures. An error is only a hint too, because the table is useful without the calls.
func (p *program) recentCalls(ctx context.Context, service string) []api.ServiceCalls {
	if p.connection.format.value != formatTable {
		return nil
	}
	list, err := fetch(ctx, &p.connection, apiclient.ListCalls(service, callreport.RecentWindow))
	if err != nil {
		p.hintf("the calls could not be read: %s", errorMessage(err))
	}
	p.hintMissingReports(list)
	failing := slices.DeleteFunc(slices.Clone(list.Services), func(s api.ServiceCalls) bool { return s.Problem() == "" })
	if len(failing) == 1 {
		p.hintf("%s: %s; see 'muster calls %[1]s'", failing[0].Service, escape.Line(failing[0].Problem()))
	} else if len(failing) > 1 {
		p.hintf("%d services have failing calls or instances; see 'muster calls'", len(failing))
	}
	return list.Services
}

func (p *program) hintMissingReports(list api.CallList) {
	if len(list.MissingNodes) > 0 {
		p.hintf("calls may be missing: no response from %s", strings.Join(list.MissingNodes, ", "))
	}
}

func worstFirst(a, b api.CallStats) int {
	return cmp.Or(cmp.Compare(b.Failed, a.Failed), cmp.Compare(b.Retries, a.Retries), cmp.Compare(b.P99, a.P99))
}

func showPairs(calls []api.CallSummary) string {
	var rows [][]string
	for _, c := range slices.SortedStableFunc(slices.Values(calls), func(a, b api.CallSummary) int { return worstFirst(a.CallStats, b.CallStats) }) {
		rows = append(rows, []string{c.From, c.To, figure(c.Rate), api.Percent(c.Failed), api.Percent(c.Retries), showLatency(c.P99)})
	}
	return narrowTable([]string{"CALLER", "SERVICE", "CALLS/S", "FAILED", "RETRIES", "P99"}, rows, "CALLER", "SERVICE")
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
			v.Version, strconv.FormatUint(v.Tries, 10), api.Percent(v.Share), api.Percent(v.Failed), showLatency(v.P99), strings.Join(results, ", "),
		})
	}
	if len(rows) == 0 {
		return ""
	}
	return narrowTable([]string{"VERSION", "TRIES", "SHARE", "FAILED", "P99", "ERRORS"}, rows, "VERSION", "ERRORS")
}

// showFailures lists the instances that fail most, and the calls that found none.
func showFailures(services []api.ServiceCalls) string {
	var rows [][]string
	for _, s := range slices.SortedStableFunc(slices.Values(services), func(a, b api.ServiceCalls) int { return worstFirst(a.CallStats, b.CallStats) }) {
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
	return narrowTable([]string{"SERVICE", "INSTANCE", "FAILED TRIES", "LAST CAUSE"}, rows, "SERVICE", "INSTANCE", "LAST CAUSE")
}

// figure rounds a positive number to an integer, or below 10 to two significant digits.
func figure(x float64) string {
	if x >= 10 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return strconv.FormatFloat(x, 'g', 2, 64)
}

func showLatency(d registry.Duration) string {
	if d == 0 {
		return ""
	}
	return d.String()
}
