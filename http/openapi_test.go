package http

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// openAPIDocument has the parts of the document that can be compared with the source.
type openAPIDocument struct {
	Paths map[string]struct {
		Parameters []openAPIParameter
		Operations map[string]openAPIOperation `yaml:",inline"`
	}
	Components struct {
		Parameters map[string]openAPIParameter
		Schemas    map[string]*openAPISchema
	}
}

type openAPIOperation struct {
	Parameters []openAPIParameter
	Security   *[]any // empty if the operation needs no credentials
}

type openAPIParameter struct {
	Ref      string `yaml:"$ref"`
	Name, In string
}

type openAPISchema struct {
	Ref        string `yaml:"$ref"`
	Type       string
	Enum       []string
	Properties map[string]*openAPISchema
	Values     *openAPISchema `yaml:"additionalProperties"`
	Items      *openAPISchema
	AllOf      []*openAPISchema `yaml:"allOf"`
}

func readOpenAPI(t *testing.T) (d openAPIDocument) {
	if err := yaml.Unmarshal(newFixture(t).get(api.PathOpenAPI).wantStatus(200).Body.Bytes(), &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// wantDocumented compares two lists in any order.
func wantDocumented(t *testing.T, what string, documented, actual []string) {
	t.Helper()
	if diff := cmp.Diff(documented, actual, cmpopts.SortSlices(strings.Compare), cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("%s: openapi.yaml differs from the source (-only documented +not documented):\n%s", what, diff)
	}
}

func findInAPI(t *testing.T, file, pattern string) []string {
	return findInSource(t, "../api/"+file, pattern)
}

// findInSource returns the first group of each match in a file. Go can't list constants otherwise.
func findInSource(t *testing.T, file, pattern string) (found []string) {
	source, err := os.ReadFile(file)
	for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(source, -1) {
		found = append(found, string(match[1]))
	}
	if len(found) == 0 {
		t.Fatalf("%s has no match for %s: %v", file, pattern, err)
	}
	return found
}

func TestOpenAPIHasTheRoutes(t *testing.T) {
	describe := func(method, path string, needsNoToken bool) string {
		if needsNoToken {
			path += " without a token"
		}
		return strings.ToUpper(method) + " " + path
	}
	var documented, routed []string
	for path, item := range readOpenAPI(t).Paths {
		for method, op := range item.Operations {
			documented = append(documented, describe(method, path, op.Security != nil && len(*op.Security) == 0))
		}
	}
	for _, rt := range newFixture(t).server.handler.routes() {
		if !strings.HasSuffix(rt.name, "dashboard") {
			routed = append(routed, describe(rt.method, rt.path, needsNoToken(rt.name)))
		}
	}
	wantDocumented(t, "routes", documented, routed)
}

// The test tries every parameter of the API on every route.
// Of several unknown parameters, a refusal names the first by the alphabet.
func TestOpenAPIHasTheQueryParameters(t *testing.T) {
	d, f := readOpenAPI(t), newFixture(t)
	names := findInAPI(t, "paths_and_headers.go", `(?m)^\s*Param\w+ += "(.+?)"`)
	for path, item := range d.Paths {
		for method, op := range item.Operations {
			var documented, accepted []string
			for _, p := range slices.Concat(item.Parameters, op.Parameters) {
				if p.Ref != "" {
					p = d.Components.Parameters[strings.TrimPrefix(p.Ref, "#/components/parameters/")]
				}
				if p.In == "query" {
					documented = append(documented, p.Name)
				}
			}
			url := strings.NewReplacer("{service}", "payments", "{id}", "payments-1", "{host}", "10.0.0.7").
				Replace(path)
			for _, name := range names {
				detail := f.call(strings.ToUpper(method), url+"?zzz=1&"+name+"=1", "").
					wantProblem(api.CodeInvalidRequest).Detail
				if !strings.Contains(detail, "unknown parameter") || strings.Contains(detail, "zzz") {
					accepted = append(accepted, strings.TrimSuffix(name, "."))
				}
			}
			wantDocumented(t, "parameters of "+method+" "+path, documented, accepted)
		}
	}
}

func TestOpenAPIHasTheEnumerations(t *testing.T) {
	schemas := readOpenAPI(t).Components.Schemas
	wantDocumented(t, "error codes", schemas["ErrorCode"].Enum, findInAPI(t, "error_codes.go", `Code += "(.+?)"`))
	var events []string
	for name := range schemas {
		event, ok := strings.CutSuffix(name, "Event")
		if ok && !slices.Contains([]string{"Watch", "Cluster", "History"}, event) {
			events = append(events, strings.ToLower(event))
		}
	}
	wantDocumented(t, "events", events, findInAPI(t, "watch_events.go", `EventType += "(.+?)"`))
}

func TestOpenAPIHasTheEnumerationsOfTheHistory(t *testing.T) {
	schemas := readOpenAPI(t).Components.Schemas
	wantDocumented(t, "conditions", schemas["Condition"].Enum, codes(0, history.NumConditions))
	var states, reasons []string
	for _, state := range registry.RolloutStates() {
		states = append(states, string(state))
	}
	wantDocumented(t, "states of a rollout", schemas["RolloutState"].Enum, states)
	for _, code := range registry.RolloutReasonCodes() {
		reasons = append(reasons, string(code))
	}
	for place, actual := range map[string][]string{
		"Transition.kind":      findInAPI(t, "history_types.go", `TransitionKind += "(.+?)"`),
		"HistoryEvent.kind":    findInAPI(t, "history_types.go", `HistoryKind += "(.+?)"`),
		"InstanceChange.cause": codes(history.CauseRegistered, history.NumCauses),
		"InstanceChange.since": codes(0, operation.NumPeriodStarts),
		"FieldChange.field":    findInSource(t, "../store/history/field_changes.go", `Field += "(.+?)"`),
		"RolloutChange.stage":  codes(history.StageStarted, history.NumStages),
		"RolloutReason.code":   reasons,
		"ClusterChange.action": codes(history.ActionNodeStarted, history.NumClusterActions),
	} {
		schema, field, _ := strings.Cut(place, ".")
		wantDocumented(t, "values of "+place, schemas[schema].Properties[field].Enum, actual)
	}
}

// codes returns the names of the constants from first up to, but not including, end.
func codes[T ~uint8](first, end T) (names []string) {
	for value := first; value < end; value++ {
		names = append(names, fmt.Sprint(value))
	}
	return names
}

// Real responses show only some of the optional fields. The types have all.
func TestEveryFieldIsInOpenAPI(t *testing.T) {
	c := typeComparison{t: t, schemas: readOpenAPI(t).Components.Schemas, compared: map[string]bool{}}
	for _, body := range []any{
		api.Problem{}, api.HealthReport{}, api.DeregisterResponse{}, api.BatchRequest{}, api.BatchResponse{},
		api.HeartbeatRequest{},
		api.HeartbeatResponse{}, api.ServiceList{}, api.MaintenanceList{}, api.Delta{}, api.Bookmark{}, api.Hello{},
		api.AckRequest{},
		api.TransitionList{}, api.WatcherList{}, api.CallList{}, api.CallSeries{}, api.Cluster{},
		api.ConditionList{},
		api.ClusterAddresses{}, api.HistoryEventList{},
		api.Self{}, api.Diagnosis{}, api.ClusterEventList{}, api.InitClusterRequest{}, api.InitClusterResponse{},
		api.TransferRequest{},
		api.TransferResponse{}, api.RemoveNodeResponse{}, api.RestoreResponse{}, api.Me{}, api.CreateTokenRequest{},
		api.CreatedToken{},
		api.TokenList{}, api.MaintenanceRequest{}, api.HostMaintenanceResponse{}, api.PolicyList{},
		api.PolicyResponse{}, api.RolloutRequest{}, api.RolloutResponse{},
		api.CertificateRequest{}, auth.IssuedCertificate{}, api.ServiceAccess{},
		api.FailedStart{}, api.FailedStartResponse{},
	} {
		c.compareNamed(reflect.TypeOf(body).Name(), reflect.TypeOf(body))
	}
	c.compareNamed("ServiceInstances", reflect.TypeFor[api.DiscoverResponse]())
	for name, schema := range c.schemas {
		if !c.compared[name] && (schema.Properties != nil || schema.AllOf != nil) && !strings.HasSuffix(name, "Event") {
			t.Errorf("the schema %s was compared with no type: add its type to this test", name)
		}
	}
}

type typeComparison struct {
	t        *testing.T
	schemas  map[string]*openAPISchema
	compared map[string]bool
}

// setByRegistry has the fields of a type that its schema for requests leaves out.
var setByRegistry = map[string][]string{
	"Registration": {
		"status", "status_since", "expired", "maintenance", "failing_host_check", "consul_api",
		"create_index", "modify_index", "incarnation",
	},
	"CheckDefinition": {"status", "output", "reason", "hold_time", "preserved", "changed_at"},
}

func (c typeComparison) compareNamed(name string, goType reflect.Type) {
	if c.compared[name] = true; c.schemas[name] == nil {
		c.t.Fatalf("openapi.yaml has no schema %s", name)
	}
	c.compare(name, c.schemas[name], goType)
}

func (c typeComparison) compare(place string, schema *openAPISchema, goType reflect.Type) {
	if goType.Kind() == reflect.Pointer {
		goType = goType.Elem()
	}
	switch want := jsonType(goType); {
	case schema.Ref != "":
		c.compareNamed(strings.TrimPrefix(schema.Ref, "#/components/schemas/"), goType)
	case schema.Type != want && schema.AllOf == nil:
		c.t.Errorf("%s has the type %q in openapi.yaml, want %q", place, schema.Type, want)
	case want == "array":
		c.compare(place+"[]", schema.Items, goType.Elem())
	case goType.Kind() == reflect.Map:
		c.compare(place+"[]", schema.Values, goType.Elem())
	case want == "object":
		properties := c.properties(schema)
		var names []string
		for _, field := range reflect.VisibleFields(goType) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			isHidden := name == "-" || goType.Field(field.Index[0]).Tag.Get("json") == "-"
			if field.Anonymous || isHidden || slices.Contains(setByRegistry[place], name) {
				continue
			}
			if names = append(names, name); properties[name] != nil {
				c.compare(place+"."+name, properties[name], field.Type)
			}
		}
		wantDocumented(c.t, "fields of "+place, slices.Collect(maps.Keys(properties)), names)
	}
}

// properties returns those of a schema and of its parts.
func (c typeComparison) properties(schema *openAPISchema) map[string]*openAPISchema {
	if schema.Ref != "" {
		return c.properties(c.schemas[strings.TrimPrefix(schema.Ref, "#/components/schemas/")])
	}
	all := map[string]*openAPISchema{}
	maps.Copy(all, schema.Properties)
	for _, part := range schema.AllOf {
		maps.Copy(all, c.properties(part))
	}
	return all
}

func jsonType(t reflect.Type) string {
	switch t {
	case reflect.TypeFor[time.Time](), reflect.TypeFor[registry.Time](), reflect.TypeFor[registry.Duration]():
		return "string"
	}
	return map[reflect.Kind]string{
		reflect.String: "string", reflect.Bool: "boolean", reflect.Int: "integer", reflect.Uint64: "integer",
		reflect.Uint32: "integer", reflect.Float64: "number",
		reflect.Slice: "array", reflect.Map: "object", reflect.Struct: "object",
	}[t.Kind()]
}
