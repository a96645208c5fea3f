package consul

import (
	"encoding/json/v2"
	"maps"

	"github.com/musterhq/muster/registry"
)

// wireService is an instance as Consul's catalog shows it.
type wireService struct {
	ID                string
	Service           serviceName
	Kind              string `json:",omitzero"`
	Tags              []string
	Address           string
	TaggedAddresses   map[string]taggedAddress `json:",omitempty"`
	Meta              map[string]string
	Port              int
	Ports             []namedPort `json:",omitempty"`
	SocketPath        string      `json:",omitzero"`
	Weights           weights
	EnableTagOverride bool
	Locality          *locality `json:",omitzero"`
	Proxy             *proxy    `json:",omitzero"`
	Connect           *connect  `json:",omitzero"`
	Datacenter        string    `json:",omitzero"` // only from the agent's endpoints
	ContentHash       string    `json:",omitzero"` // only from agent/service
	CreateIndex       uint64    `json:",omitzero"`
	ModifyIndex       uint64    `json:",omitzero"`
}

// serviceName is the name of a service as it was registered. A filter compares it in any case.
type serviceName string

type taggedAddress struct {
	Address string
	Port    int
}

type namedPort struct {
	Name    string
	Port    int
	Default bool
}

type weights struct{ Passing, Warning int }

// serviceDetails are the fields of a registration that Muster stores as JSON in
// [registry.Consul.Details], to return them later.
type serviceDetails struct {
	Kind              string                   `json:",omitzero"`
	TaggedAddresses   map[string]taggedAddress `json:",omitempty"`
	Ports             []namedPort              `json:",omitempty"`
	SocketPath        string                   `json:",omitzero"`
	EnableTagOverride bool                     `json:",omitzero"`
	Locality          *locality                `json:",omitzero"`
	Proxy             proxy                    `json:",omitzero"`
	Connect           connect                  `json:",omitzero"`
}

// idOf returns the ID under which an instance is shown.
func idOf(i *registry.Instance) string {
	if i.Consul != nil {
		return i.Consul.ID
	}
	return i.ID
}

func showService(i *registry.Instance) wireService {
	s := wireService{
		ID:          idOf(i),
		Service:     serviceName(i.DisplayService()),
		Tags:        i.Tags,
		Address:     i.Address,
		Meta:        i.Metadata,
		Port:        i.Port,
		Weights:     weights{Passing: i.Weight, Warning: i.Weight},
		Proxy:       &proxy{},
		Connect:     &connect{},
		CreateIndex: i.CreateIndex,
		ModifyIndex: i.ModifyIndex,
	}
	if i.Zone != "" {
		s.Locality = &locality{Zone: i.Zone}
	}
	if i.Consul == nil {
		return s
	}

	s.Address = i.Consul.Address
	s.Weights.Warning = i.Consul.WarningWeight

	details := decodeDetails[serviceDetails](i.Consul.Details)
	s.Kind = details.Kind
	s.TaggedAddresses = details.TaggedAddresses
	s.Ports = details.Ports
	s.SocketPath = details.SocketPath
	s.EnableTagOverride = details.EnableTagOverride
	s.Locality = details.Locality
	s.Proxy = &details.Proxy
	s.Connect = &details.Connect

	// Consul's agent repeats an IP address under two tags, unless the client has sent addresses
	// with these tags.
	if tags := addressTags(s.Address); i.Consul.Agent && tags != nil {
		own := taggedAddress{Address: s.Address, Port: s.Port}
		s.TaggedAddresses = map[string]taggedAddress{tags[0]: own, tags[1]: own}
		maps.Copy(s.TaggedAddresses, details.TaggedAddresses)
	}
	return s
}

// encodeDetails returns the JSON of fields that Muster only stores and returns, or "" if no field
// is set.
func encodeDetails(v any) string {
	if details := string(encode(v)); details != "{}" {
		return details
	}
	return ""
}

// decodeDetails returns what [encodeDetails] has encoded. It returns the zero value for details
// that it can't decode, because a restored backup can contain any string.
func decodeDetails[T any](details string) (v T) {
	if details != "" && json.Unmarshal([]byte(details), &v) != nil {
		return *new(T)
	}
	return v
}
