package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/api/strictjson"
	"github.com/musterhq/muster/internal/textfile"
)

const configFlag = "config"

// configFile is a YAML or JSON file whose keys are names of settings.
// It keeps scalars as they are written: 0123 stays 0123.
type configFile struct {
	path   string
	shared bool           // comes from MUSTER_CONFIG, which is usually set for all commands
	keys   []string       // in the order of the file
	lines  map[string]int // of the keys
	values map[string]any // string, []string, or keyValues
}

// readConfigFile reads the file from --config or MUSTER_CONFIG. It is empty if neither is set.
func (p *Program) readConfigFile(cmd *cobra.Command) (*configFile, error) {
	path := cmd.Flag(configFlag).Value.String()
	shared := path == ""
	if shared {
		path = p.Getenv(variableName(configFlag))
	}
	if path == "" {
		return &configFile{}, nil
	}
	text, err := ReadInput(path, textfile.Small)
	if err != nil {
		return nil, Usagef("read configuration file: %w", err)
	}
	c := &configFile{path: path, shared: shared, lines: map[string]int{}, values: map[string]any{}}
	if err := c.parse(text); err != nil {
		return nil, Usagef("%s: %w", path, err)
	}
	return c, c.selectKeys(cmd)
}

func (c *configFile) parse(text []byte) error {
	root, err := strictjson.Document(text)
	if root == nil {
		return err
	}
	if root.Kind != yaml.MappingNode {
		return fmt.Errorf(`line %d: expected settings such as "data-dir: /var/lib/muster"`, root.Line)
	}
	for i := 0; i < len(root.Content); i += 2 {
		if err := c.add(root.Content[i], root.Content[i+1]); err != nil {
			return err
		}
	}
	return nil
}

func (c *configFile) add(key, node *yaml.Node) error {
	name := key.Value
	if line, duplicate := c.lines[name]; duplicate {
		return fmt.Errorf("line %d: %s is already set on line %d", key.Line, name, line)
	}
	c.keys = append(c.keys, name)
	c.lines[name] = key.Line
	if isNull(node) {
		return nil
	}
	value, err := configValue(node)
	if err != nil {
		return fmt.Errorf("line %d: %s: %w", node.Line, name, err)
	}
	c.values[name] = value
	return nil
}

func configValue(n *yaml.Node) (any, error) {
	switch n.Kind {
	case yaml.ScalarNode:
		return n.Value, nil
	case yaml.AliasNode:
		return configValue(n.Alias)
	case yaml.SequenceNode:
		list := make([]string, 0, len(n.Content))
		for _, item := range n.Content {
			if item.Kind != yaml.ScalarNode {
				return nil, errors.New("list items must be scalar values")
			}
			list = append(list, item.Value)
		}
		return list, nil
	default:
		m := make(KeyValues, len(n.Content)/2)
		for i := 0; i < len(n.Content); i += 2 {
			if n.Content[i+1].Kind != yaml.ScalarNode {
				return nil, errors.New("map values must be scalars")
			}
			if err := m.add(n.Content[i].Value, n.Content[i+1].Value); err != nil {
				return nil, err
			}
		}
		return m, nil
	}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// selectKeys returns an error if a key is unknown. All commands accept the settings of a server and
// the common flags, so that one file is enough for a machine.
//
// If the file comes from MUSTER_CONFIG, selectKeys removes the settings of the server for all other
// commands. For example, the pprof-addr in that file is meant for the server, and not for 'muster
// proxy'.
func (c *configFile) selectKeys(cmd *cobra.Command) error {
	server := serverCommand(cmd)
	isCommon := func(key string) bool {
		return isMarkedAsSetting(cmd.Root().PersistentFlags().Lookup(key))
	}
	isKnown := func(key string) bool {
		return isSetting(cmd, key) || isSetting(server, key) || isCommon(key)
	}
	ignoresServerSettings := c.shared && cmd != server

	for _, key := range c.keys {
		if isKnown(key) {
			isForServer := isSetting(server, key) && !isCommon(key)
			if isForServer && ignoresServerSettings {
				delete(c.values, key)
			}
			continue
		}
		if cmd.Flags().Lookup(key) != nil {
			return Usagef("%s: --%s can only be set on the command line for '%s'",
				c.position(key), key, cmd.CommandPath())
		}
		similar := strings.ToLower(strings.ReplaceAll(key, "_", "-"))
		if isKnown(similar) {
			return Usagef("%s: unknown key; did you mean %s?", c.position(key), similar)
		}
		return Usagef("%s: unknown key; keys must be long flag names; "+
			"see 'muster --help' for the flags that can be set in a file", c.position(key))
	}
	return nil
}

func (c *configFile) position(key string) string {
	return fmt.Sprintf("%s, line %d: %s", c.path, c.lines[key], key)
}

func serverCommand(cmd *cobra.Command) *cobra.Command {
	server, _, _ := cmd.Root().Find([]string{"server"}) // The command always exists.
	return server
}
