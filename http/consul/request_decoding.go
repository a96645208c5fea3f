package consul

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
)

// ignored is the type of a field that Consul knows, and that has no effect in Muster.
type ignored = jsontext.Value

// decode decodes the body. The names of fields may have any case and underscores.
//
// An unknown field is an error, as in Consul since 1.7. Otherwise a misspelled key would register
// an instance without its check, or make catalog/deregister remove a whole host.
func (c *call) decode(v any) error {
	options := json.JoinOptions(
		json.MatchCaseInsensitiveNames(true),
		jsontext.AllowDuplicateNames(true),
		json.RejectUnknownMembers(!c.node.HasVersion1Members()),
		// Muster does not act on these objects, so a misspelled key in them does no harm.
		json.WithUnmarshalers(json.JoinUnmarshalers(
			json.UnmarshalFromFunc(decodeAnyFields[definition]),
			json.UnmarshalFromFunc(decodeAnyFields[proxy]),
			json.UnmarshalFromFunc(decodeAnyFields[connect]),
		)),
	)
	return c.compute(func(context.Context) error {
		err := json.Unmarshal(c.body, v, options)
		if invalid, ok := errors.AsType[*json.SemanticError](err); ok && errors.Is(err, json.ErrUnknownName) {
			return badRequest("Request decode failed: json: unknown field %.100q", invalid.JSONPointer.LastToken())
		}
		if err != nil {
			return badRequest("Request decode failed: %v", err)
		}
		return nil
	})
}

// decodeAnyFields decodes an object, and skips its unknown fields.
func decodeAnyFields[T any](from *jsontext.Decoder, into *T) error {
	return json.UnmarshalDecode(from, into, json.RejectUnknownMembers(false), json.WithUnmarshalers(nil))
}
