package consul

import (
	"maps"

	"github.com/go-json-experiment/json"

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

// serviceDetails are the details of an instance, in a request and in the state.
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
		ID: idOf(i), Service: serviceName(i.Spelling()), Tags: i.Tags, Address: i.Address, Meta: i.Metadata, Port: i.Port,
		Weights: weights{i.Weight, i.Weight}, Proxy: &proxy{}, Connect: &connect{},
		CreateIndex: i.CreateIndex, ModifyIndex: i.ModifyIndex,
	}
	if i.Zone != "" {
		s.Locality = &locality{Zone: i.Zone}
	}
	if i.Consul == nil {
		return s
	}
	d := decodeDetails[serviceDetails](i.Consul.Details)
	s.Address, s.Weights.Warning = i.Consul.Address, i.Consul.WarningWeight
	s.Kind, s.TaggedAddresses, s.Ports, s.SocketPath = d.Kind, d.TaggedAddresses, d.Ports, d.SocketPath
	s.EnableTagOverride, s.Locality, s.Proxy, s.Connect = d.EnableTagOverride, d.Locality, &d.Proxy, &d.Connect
	if tags := addressTags(s.Address); i.Consul.Agent && tags != nil { // Consul's agent adds these to the ones that were sent.
		s.TaggedAddresses = map[string]taggedAddress{tags[0]: {s.Address, s.Port}, tags[1]: {s.Address, s.Port}}
		maps.Copy(s.TaggedAddresses, d.TaggedAddresses)
	}
	return s
}

// encodeDetails returns the fields that Muster only stores, or "" if none is set.
func encodeDetails(v any) string {
	if details := string(encode(v)); details != "{}" {
		return details
	}
	return ""
}

// decodeDetails returns what [encodeDetails] has encoded. A backup can contain any string, which then counts as empty.
func decodeDetails[T any](details string) (v T) {
	if details != "" && json.Unmarshal([]byte(details), &v) != nil {
		return *new(T)
	}
	return v
}
