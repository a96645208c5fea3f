package consul

import (
	"encoding/json/v2"
	"errors"
)

// Muster does not have Connect, Consul's service mesh. But tools that copy a catalog send its
// fields with ordinary instances, so catalog/register stores them without acting on them. The
// fields have types instead of being raw JSON, because one value of a wrong type would keep clients
// from decoding a whole response.

type connect struct {
	Native         bool      `json:",omitzero"`
	SidecarService *struct{} `json:",omitzero"`
}

type proxy struct {
	DestinationServiceName string                              `json:",omitzero"`
	DestinationServiceID   string                              `json:",omitzero"`
	LocalServiceAddress    string                              `json:",omitzero"`
	LocalServicePort       int                                 `json:",omitzero"`
	Mode                   string                              `json:",omitzero"`
	TransparentProxy       *struct{ OutboundListenerPort int } `json:",omitzero"`
	Upstreams              []upstream                          `json:",omitempty"`
}

type upstream struct {
	DestinationType  string   `json:",omitzero"`
	DestinationName  string   `json:",omitzero"`
	LocalBindAddress string   `json:",omitzero"`
	LocalBindPort    int      `json:",omitzero"`
	Config           settings `json:",omitempty"`
}

// settings has no lists or objects, because deep nesting would make an indented response huge.
type settings map[string]any

func (s *settings) UnmarshalJSON(b []byte) error {
	if err := json.Unmarshal(b, (*map[string]any)(s)); err != nil {
		return err
	}
	for _, value := range *s {
		switch value.(type) {
		case []any, map[string]any:
			return errors.New("upstream Config must not contain lists or objects")
		}
	}
	return nil
}
