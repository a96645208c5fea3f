package main

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

var update = flag.Bool("update", false, "write docs/reference/cli.md")

const (
	referencePath    = "../../docs/reference/cli.md"
	referenceCommand = "go test ./cmd/muster -run TestReferenceIsUpToDate -update"
)

func TestReferenceIsUpToDate(t *testing.T) {
	want := reference()
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(got), want); diff != "" {
		t.Errorf("docs/reference/cli.md differs from the help (-page +help):\n%s\nWrite it again with: %s", diff,
			referenceCommand)
	}
}

// reference returns the page about all commands.
func reference() string {
	root := newTree()
	root.InitDefaultCompletionCmd()
	var page strings.Builder
	fmt.Fprintf(&page, "# The command line\n\n<!-- Generated from the help texts in cmd/muster by: %s -->\n\n",
		referenceCommand)
	page.WriteString("`muster COMMAND --help` prints the same texts as this page.\n\n| command | purpose |\n" +
		"| --- | --- |\n")
	commands := commandsBelow(root)
	for _, cmd := range commands {
		name := cmd.CommandPath()
		fmt.Fprintf(&page, "| [`%s`](#%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), cell(cmd.Short))
	}
	page.WriteString("\n## All commands\n\n" + paragraphs(commonRules))
	page.WriteString(
		"\n[Configuration](configuration.md) has the rules for variables and files. These are the common flags:\n\n")
	page.WriteString(flagTable(root.PersistentFlags()))
	for _, cmd := range commands {
		page.WriteString(section(cmd))
	}
	return page.String()
}

// commandsBelow returns the commands in the order of the help. It leaves out those that only contain others.
func commandsBelow(parent *cobra.Command) (all []*cobra.Command) {
	for _, group := range append(slices.Clone(parent.Groups()), &cobra.Group{}) {
		for _, cmd := range parent.Commands() {
			switch {
			case cmd.GroupID != group.ID || !cmd.IsAvailableCommand():
			case cmd.Name() == "completion": // Cobra's texts for the shells are long, and differ only in paths.
				cmd.Use = "completion bash|fish|powershell|zsh"
				cmd.Long = cmd.Short + ". 'muster completion SHELL --help' says how to install it."
				all = append(all, cmd)
			case cmd.HasSubCommands() && cmd.ValidateArgs([]string{"any"}) == nil: // see [cli.CommandGroup]
				all = append(all, commandsBelow(cmd)...)
			default:
				all = slices.Concat(all, []*cobra.Command{cmd}, commandsBelow(cmd))
			}
		}
	}
	return all
}

func section(cmd *cobra.Command) string {
	description := cmd.Long
	if description == "" {
		description = cmd.Short + "."
	}
	parts := []string{
		"\n## " + cmd.CommandPath() + "\n", "```text\n" + cmd.UseLine() + "\n```\n", paragraphs(description),
	}
	if cmd.HasAvailableLocalFlags() {
		parts = append(parts, flagTable(cmd.LocalFlags()))
	}
	if common := commonFlags(cmd); common != "" {
		parts = append(parts, common)
	}
	if cmd.HasExample() {
		parts = append(parts, "```sh\n"+unindent(cmd.Example)+"\n```\n")
	}
	return strings.Join(parts, "\n")
}

// commonFlags names the common flags of a command that refuses some.
func commonFlags(cmd *cobra.Command) string {
	var taken, refused []string
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if cli.TakesFlag(cmd, f) {
			taken = append(taken, "`--"+f.Name+"`")
		} else {
			refused = append(refused, f.Name)
		}
	})
	switch {
	case len(refused) == 0:
		return ""
	case len(taken) == 0:
		return "It takes none of the [common flags](#all-commands).\n"
	}
	return "Of the [common flags](#all-commands), it takes only " + strings.Join(taken, ", ") + ".\n"
}

func flagTable(flags *pflag.FlagSet) string {
	rows := []string{"| flag | default | meaning |\n| --- | --- | --- |\n"}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		kind, usage := pflag.UnquoteUsage(f)
		name, value := strings.TrimSpace("--"+f.Name+" "+kind), ""
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			value = strings.Trim(f.DefValue, "[]")
		} else if match := describedDefault.FindStringSubmatch(usage); match != nil {
			usage, value = strings.Replace(usage, match[0], "", 1), cell(match[1])
		}
		rows = append(rows,
			fmt.Sprintf("| `%s` | %s | %s |\n", strings.ReplaceAll(name, "|", `\|`), value, cell(usage)))
	})
	return strings.Join(rows, "")
}

var (
	describedDefault = regexp.MustCompile(` \(default (.+?)\)`)

	// code matches what the help can't mark: flags, variables, URLs, and commands in quotes.
	code = regexp.MustCompile(
		`'muster [^']+'|\B-o json|\B--[a-z-]+(=\w+)?|\b[A-Z]+_[A-Z_]+(\\\*)?|\bhttps?://[^\s,;)]*[^\s,;).]`)
)

// markdown converts a help text.
func markdown(text string) string {
	text = strings.NewReplacer("*", `\*`, "<", `\<`, "$", `\$`).Replace(text)
	return code.ReplaceAllStringFunc(text, func(match string) string {
		return "`" + strings.ReplaceAll(strings.Trim(match, "'"), `\`, "") + "`"
	})
}

func cell(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ").Replace(markdown(text))
}

// paragraphs converts a long help text. Indented lines keep their layout.
func paragraphs(text string) string {
	var blocks []string
	for _, block := range regexp.MustCompile(`(?m)(^ .*\n)+|(^\S.*\n)+`).FindAllString(text+"\n", -1) {
		if strings.HasPrefix(block, " ") {
			blocks = append(blocks, "```text\n"+unindent(block)+"```\n")
		} else {
			blocks = append(blocks, markdown(block))
		}
	}
	return strings.Join(blocks, "\n")
}

func unindent(text string) string { return regexp.MustCompile(`(?m)^  `).ReplaceAllString(text, "") }
