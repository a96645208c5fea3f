package registration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/access"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/files"
	"github.com/musterhq/muster/registry"
)

// Apply returns the command 'muster apply'.
func Apply(p *cli.Program) *cobra.Command {
	var arguments []string
	var options files.Options
	var remove bool
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Register the instances and set the policies of YAML files",
		Long: `Register the instances and set the policies of YAML files. Only the difference is written, and only
after all files and all permissions have been checked. The instances have no lease, and the nodes run their checks.

  owner: databases
  instances:
    - {service: postgres, address: db1.internal, port: 5432, checks: [{type: tcp}]}
  policies:
    payments: {timeout: 2s}

An instance can also have id, zone, weight, tags, metadata and identity. The command changes only the instances of the
files' owners. With --prune, give it all files of an owner: it deregisters the instances that they do not have.
Subdirectories are not read. If somebody else has registered an entry, the command writes nothing, says how to take the
entry over, and exits with status 6. So does a dry run.

A policy has the fields that 'muster policy --help' lists. Without split or access, it leaves these as they are. No
policy is deleted. A file that begins to enforce access rules must pass the checks of 'muster enforce', and
only that command ends the enforcement.`,
		Example: `  muster apply -f databases.yaml
  muster apply -f services/ --prune --dry-run`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			set, err := cli.Interruptible(cmd.Context(), func() (*files.Set, error) { return readFiles(arguments) })
			if err != nil {
				return cli.UsageError(err)
			}
			if remove {
				set.Clear()
				options.Prune = true
			}
			client, err := p.Connection.Client()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), p.Connection.Timeout)
			defer cancel()
			options.CheckAccess = func(service string, old, next *registry.Access) error {
				return access.CheckRulesOfFile(ctx, p, service, old, next)
			}
			result, err := set.Apply(ctx, client, options)
			if err != nil {
				return err
			}
			return printDifference(p, result, options)
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&arguments, "file", "f", nil,
		"`file`, directory with .yaml, .yml or .json files, or - for the standard input; can be repeated")
	flags.BoolVar(&options.Prune, "prune", false,
		"deregister the instances of the owners that the files no longer have")
	flags.BoolVar(&options.DryRun, "dry-run", false, "print the difference, and change nothing")
	flags.BoolVar(&remove, "remove", false, "deregister all instances of the owners")
	return cmd
}

// readFiles returns the errors of all files together.
func readFiles(arguments []string) (*files.Set, error) {
	if len(arguments) == 0 {
		return nil, errors.New("--file is missing: a file, a directory, or - for the standard input")
	}
	var set files.Set
	var errs []error
	for _, argument := range arguments {
		names, err := filesOf(argument)
		errs = append(errs, err)
		for _, name := range names {
			text, err := cli.ReadInput(name)
			if err == nil {
				err = set.Add(cli.InputName(name), text)
			}
			errs = append(errs, err)
		}
	}
	return &set, errors.Join(errs...)
}

// filesOf returns the YAML files in a directory, or else the argument itself.
// It does not read subdirectories, because they may be for other clusters.
func filesOf(argument string) (names []string, err error) {
	if info, _ := os.Stat(argument); info == nil || !info.IsDir() {
		return []string{argument}, nil
	}
	entries, err := os.ReadDir(argument)
	for _, e := range entries {
		hasKnownExtension := slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(e.Name()))
		isHidden := strings.HasPrefix(e.Name(), ".")
		if hasKnownExtension && !isHidden {
			names = append(names, filepath.Join(argument, e.Name()))
		}
	}
	if err == nil && len(names) == 0 {
		err = fmt.Errorf("the directory %s has no .yaml, .yml or .json files; its subdirectories are not read",
			argument)
	}
	return names, err
}

// changeRow is a line in the output of apply and sync.
type changeRow struct {
	Action  string `json:"action"`
	Service string `json:"service"`
	ID      string `json:"id,omitempty"`
	Address string `json:"address,omitempty"`
	Detail  string `json:"detail,omitempty"`
}

func printDifference(p *cli.Program, result files.Result, o files.Options) error {
	output := struct {
		Changes   []changeRow `json:"changes"`
		Changed   int         `json:"changed"`
		Unchanged int         `json:"unchanged"`
		DryRun    bool        `json:"dry_run"`
	}{Changes: []changeRow{}, Changed: len(result.Policies), DryRun: o.DryRun}
	for _, c := range result.Policies {
		row := changeRow{Action: "set-policy", Service: c.New.Service, Detail: c.Detail}
		output.Changes = append(output.Changes, row)
	}
	for _, c := range result.Instances {
		row := changeRow{Action: string(c.Action), Service: c.Instance.Spelling(), ID: c.Instance.ID, Detail: c.Detail}
		if c.Instance.Address != "" {
			row.Address = cli.AddressOf(&c.Instance)
		}
		switch {
		case c.Action == registrar.Unchanged:
			output.Unchanged++
			continue
		case c.Action == registrar.Deregister && !o.Prune:
			row.Action = "keep"
			row.Detail = "--prune would deregister it"
		case c.Action != registrar.Wait && c.Err == nil:
			output.Changed++
		}
		output.Changes = append(output.Changes, row)
	}

	var rows [][]string
	for _, c := range output.Changes {
		rows = append(rows, []string{c.Action, c.Service, c.ID, c.Address, c.Detail})
	}
	text := fmt.Sprintf("%s, %s unchanged",
		cli.CountOf(output.Changed, "change"), cli.CountOf(output.Unchanged, "instance"))
	if o.DryRun {
		text += "; this is a dry run, so nothing was written"
	}
	if len(rows) > 0 {
		text = cli.Table([]string{"ACTION", "SERVICE", "ID", "ADDRESS", "DETAIL"}, rows) + text
	}
	return p.Print(output, text+"\n")
}
