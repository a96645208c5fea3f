package cli

import (
	"log/slog"
	"strings"

	"github.com/musterhq/muster/client/apiclient"
)

// flagNames maps the fields of the SDK's configuration that errors name to the common flags.
var flagNames = strings.NewReplacer(
	apiclient.FieldTokenFile, "--token-file",
	apiclient.FieldCAFile, "--ca-file",
)

// NameFlags returns the message of an error, with flags in place of the fields of the SDK's
// configuration.
func NameFlags(err error) string { return flagNames.Replace(err.Error()) }

// NameFlagsInLog applies [NameFlags] to the errors in a log. It is a [slog.HandlerOptions.ReplaceAttr].
func NameFlagsInLog(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() != slog.KindAny {
		return a
	}
	if err, ok := a.Value.Any().(error); ok {
		return slog.String(a.Key, NameFlags(err))
	}
	return a
}
