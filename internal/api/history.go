package api

import (
	"maps"
	"strconv"
	"time"
)

// History answers GET .../history of an instance.
type History struct {
	Transitions []Transition `json:"transitions"` // newest first
}

// TransitionList answers GET /v1/transitions.
type TransitionList struct {
	Index       uint64       `json:"index"`          // of the whole state
	Transitions []Transition `json:"transitions"`    // newest first
	More        bool         `json:"more,omitempty"` // older transitions match too, but exceed [ParamLimit]

	// CompleteSince is when the history begins, because older transitions were removed. It is nil if nothing is missing.
	CompleteSince *time.Time `json:"complete_since,omitempty"`
}

// Transition is a change of an instance's status. From and To are "absent", "healthy", "unhealthy", "unknown" or
// "maintenance". They are equal if only the registration has changed, such as the port, or the reason of a maintenance.
type Transition struct {
	Service string    `json:"service"`
	ID      string    `json:"id"`
	Index   uint64    `json:"index"`
	Time    time.Time `json:"time"` // by the clock of the leader
	From    string    `json:"from"`
	To      string    `json:"to"`
	Cause   Cause     `json:"cause"`
}

// Cause explains a [Transition].
type Cause struct {
	Rule     string   `json:"rule"`         // such as "registered" or "lease_expired"
	Evidence string   `json:"evidence"`     // for example the output of a check, shortened; can be empty
	By       *Origin  `json:"by,omitempty"` // who requested it; nil if the registry decided it
	SeenBy   []string `json:"seen_by"`      // nodes that observed it; empty if a client caused the transition
	Term     uint64   `json:"term"`         // of the leader that proposed it
}

// Origin tells who sent a request.
type Origin struct {
	Address   string `json:"address"`              // IP address
	UserAgent string `json:"user_agent,omitempty"` // what the client says about itself, shortened
}

// GetHistory returns the status history of an instance. Only the consistency in the query applies.
func GetHistory(service, id string, q Query) Call[History] {
	return Call[History]{Query{Linearizable: q.Linearizable}.read(PathHistory(service, id))}
}

// TransitionQuery selects transitions. Zero fields select all.
type TransitionQuery struct {
	Service, ID  string
	Since, Until string // see [ParamSince]
	Limit        int    // 0 for the default of the server
	Linearizable bool
}

// GetTransitions returns the transitions of many instances.
func GetTransitions(q TransitionQuery) Call[TransitionList] {
	r := Query{Linearizable: q.Linearizable}.read(PathTransitions)
	selection := map[string]string{ParamService: q.Service, ParamID: q.ID, ParamSince: q.Since, ParamUntil: q.Until}
	maps.Copy(r.query, queryOf(selection))
	if q.Limit > 0 {
		r.query.Set(ParamLimit, strconv.Itoa(q.Limit))
	}
	return Call[TransitionList]{r}
}
