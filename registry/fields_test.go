package registry_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

// The tests of this file name what a new field or a new type of check still needs in this package. CONTRIBUTING.md has
// the whole checklist.

const sampleFile = "internal/testutil/sample/fields.go"

// The other tests prove nothing about a field whose example is refused, or is no change.
func TestEveryFieldHasAnExample(t *testing.T) {
	wantExamples(t, sample.InstanceFields())
	wantExamples(t, sample.PolicyFields())
}

func wantExamples[T any](t *testing.T, fields []sample.Field[T]) {
	t.Helper()
	if len(fields) == 0 {
		t.Errorf("got no fields of %s, want all", reflect.TypeFor[T]())
	}
	for _, f := range fields {
		if f.Invalid != nil || f.SameIn(f.Base, f.Changed) {
			t.Errorf("%s has no valid example (%v): add one to exampleValues in %s", f.Path, f.Invalid, sampleFile)
		}
	}
}

func TestEveryFieldHasItsTags(t *testing.T) {
	for _, f := range sample.InstanceFields() {
		if f.OnlyForConsul() {
			continue
		}
		wantJSONName(t, f)
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if tag := f.Tag.Get("bexpr"); tag != name && tag != "-" {
			t.Errorf(`%s has the name %q in filters: give it the tag bexpr:%q, or bexpr:"-"`, f.Path, tag, name)
		}
	}
	for _, f := range sample.PolicyFields() {
		if !f.Within("Policy.Rollouts[].RolloutDetails") { // Only /v1/rollouts shows them.
			wantJSONName(t, f)
		}
	}
}

func wantJSONName[T any](t *testing.T, f sample.Field[T]) {
	t.Helper()
	isHidden := f.SetByRegistry() && f.Tag.Get("json") == "-"
	if f.JSONPath == "" && !isHidden {
		t.Errorf("%s has no name in JSON: give it a json tag", f.Path)
	}
}

func TestEveryFieldIsCloned(t *testing.T) {
	wantCloned(t, sample.InstanceFields(), (*registry.Instance).Clone, "Instance.Clone in registry/instance.go")
	wantCloned(t, sample.PolicyFields(), (*registry.Policy).Clone, "Policy.Clone in registry/policy.go")
}

func wantCloned[T any](t *testing.T, fields []sample.Field[T], clone func(*T) *T, place string) {
	t.Helper()
	for _, f := range fields {
		cloned := clone(f.Changed)
		if !f.SameIn(cloned, f.Changed) {
			t.Errorf("%s is missing in a clone: copy it in %s", f.Path, place)
			continue
		}
		spoil(f.In(cloned))
		if f.SameIn(cloned, f.Changed) {
			t.Errorf("%s is shared with a clone: copy it in %s", f.Path, place)
		}
	}
}

// spoil overwrites a value in place, with one that is invalid unless it is a bool. Lists, maps and pointers keep their
// memory, and must not be empty.
func spoil(v reflect.Value) {
	switch {
	case v.Kind() == reflect.String:
		v.SetString(strings.Repeat("x", 1<<15))
	case v.Kind() == reflect.Bool:
		v.SetBool(!v.Bool())
	case v.CanInt():
		v.SetInt(-1)
	case v.CanUint():
		v.SetUint(1<<64 - 1)
	case v.CanFloat():
		v.SetFloat(-1)
	case v.Kind() == reflect.Pointer:
		spoil(v.Elem())
	case v.Kind() == reflect.Slice:
		spoil(v.Index(0))
	case v.Kind() == reflect.Map:
		element := reflect.New(v.Type().Elem()).Elem()
		spoil(element)
		v.SetMapIndex(v.MapKeys()[0], element)
	}
}

func TestEveryFieldIsNormalized(t *testing.T) {
	wantNormalized(t, sample.InstanceFields(), (*registry.Instance).Normalize,
		"Instance.clearRegistryFields in registry/instance.go, or checkResult in registry/check.go")
	wantNormalized(t, sample.PolicyFields(), (*registry.Policy).Normalize, "Policy.Normalize in registry/policy.go")
}

func wantNormalized[T any](t *testing.T, fields []sample.Field[T], normalize func(*T) T, place string) {
	t.Helper()
	for _, f := range fields {
		normalized := new(normalize(f.Changed))
		switch {
		case f.SetByRegistry() && !f.In(normalized).IsZero():
			t.Errorf("%s belongs to the registry, but a client can set it: clear it in %s", f.Path, place)
		case !f.SetByRegistry() && !f.SameIn(normalized, f.Changed):
			t.Errorf("%s is lost in Normalize: if the registry sets it, add it to setByRegistry in %s",
				f.Path, sampleFile)
		}
	}
}

func TestEveryFieldIsValidated(t *testing.T) {
	wantValidated(t, sample.InstanceFields(), (*registry.Instance).Validate,
		"Instance.Validate in registry/validate_instance.go, or Check.validate in registry/validate_check.go")
	wantValidated(t, sample.PolicyFields(), (*registry.Policy).Validate,
		"Policy.Validate in registry/validate_policy.go")
}

func wantValidated[T any](t *testing.T, fields []sample.Field[T], validate func(*T) error, place string) {
	t.Helper()
	for _, f := range fields {
		if f.SetByRegistry() || f.Type.Kind() == reflect.Bool {
			continue
		}
		spoil(f.In(f.Changed))
		invalid, ok := errors.AsType[*registry.InvalidError](validate(f.Changed))
		// The limit for the size of a whole policy does not tell the client which field is wrong.
		if !ok || invalid.Field == "policy" {
			t.Errorf("%s accepts a negative number or a string of 32 KiB: limit it in %s", f.Path, place)
		}
	}
}

func TestEveryFieldOfAnInstanceIsCompared(t *testing.T) {
	for _, f := range sample.InstanceFields() {
		switch same := f.Base.SameRegistration(f.Changed); {
		case same && f.InDocument():
			t.Errorf("%s is not compared, so a registration that changes it has no effect: add it to "+
				"Instance.SameRegistration in registry/instance.go, or, if the registry sets it, "+
				"to setByRegistry in %s",
				f.Path, sampleFile)
		case !same && !f.InDocument():
			t.Errorf("%s is no part of the document, but Instance.SameRegistration compares it: "+
				"for a field of a check, add it to checkResult in registry/check.go", f.Path)
		}
	}
}

func TestRemovedPartMakesAnotherDocument(t *testing.T) {
	withAll := sample.Checked()
	withAll.Tags = []string{"v1"}
	withAll.Lease = &registry.Lease{TTL: 1}
	for part, remove := range map[string]func(*registry.Instance){
		"tags":   func(i *registry.Instance) { i.Tags = nil },
		"lease":  func(i *registry.Instance) { i.Lease = nil },
		"checks": func(i *registry.Instance) { i.Checks = nil },
	} {
		without := withAll.Clone()
		remove(without)
		if withAll.SameRegistration(without) || without.SameRegistration(&withAll) {
			t.Errorf("an instance without its %s has the same document, want another", part)
		}
	}
}

func TestEveryFieldOfAPolicyIsCompared(t *testing.T) {
	for _, f := range sample.PolicyFields() {
		next := registry.Revision{Index: 2}.SetPolicy(f.Base, f.Changed.Normalize())
		if isChange := next != f.Base; isChange != f.InDocument() {
			t.Errorf("%s: another value is a change: %t, want %t; see Policy.document in registry/policy.go",
				f.Path, isChange, f.InDocument())
		}
		if f.Within("Policy.Access") && f.Alone().Access.IsEmpty() {
			t.Errorf("%s is dropped if it is the only rule: add it to Access.IsEmpty in registry/access_rules.go",
				f.Path)
		}
	}
}

// A route takes each setting that it lacks from the field of the policy with the same name.
func TestEveryFieldOfARouteIsInherited(t *testing.T) {
	for _, f := range sample.PolicyFields() {
		inRoute := reflect.ValueOf(f.Changed.RouteFor("/prices")).FieldByName(f.Name)
		if f.Path != "Policy."+f.Name || !inRoute.IsValid() {
			continue
		}
		if !reflect.Indirect(inRoute).Equal(reflect.Indirect(f.In(f.Changed))) {
			t.Errorf("%s does not apply to routes that lack it: add it to Policy.RouteFor in registry/policy.go",
				f.Path)
		}
	}
}

// Go can't list constants, so the test reads the source.
func TestEveryCheckTypeIsListed(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	declaration := regexp.MustCompile(`\w+ +(?:CheckType += |= CheckType\()"(.+?)"`)
	var declared []registry.CheckType
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			declared = append(declared, registry.CheckType(match[1]))
		}
	}
	if listed := registry.CheckTypes(); !slices.Equal(listed, declared) {
		t.Errorf("CheckTypes in registry/check.go returns %q: make it return all constants, %q", listed, declared)
	}
}

// fieldsOfCheckTypes has the fields that a client may set for each type, besides name, type and deregister_after.
var fieldsOfCheckTypes = map[registry.CheckType]string{
	registry.CheckHTTP: probeFields + " path method headers expect_status expect_body tls tls_skip_verify",
	registry.CheckTCP:  probeFields,
	registry.CheckGRPC: probeFields + " grpc_service tls tls_skip_verify",
	registry.CheckTTL:  "ttl",
}

const probeFields = "port interval timeout rise fall"

func TestEveryCheckTypeAcceptsOnlyItsFields(t *testing.T) {
	const advice = "change Check.validateType in registry/validate_check.go, " +
		"or fieldsOfCheckTypes in registry/fields_test.go"
	fields := sample.InstanceFields()
	for _, checkType := range registry.CheckTypes() {
		own, ok := fieldsOfCheckTypes[checkType]
		if !ok {
			t.Errorf("the fields of the check type %q are unknown: "+
				"add it to fieldsOfCheckTypes in registry/fields_test.go", checkType)
			continue
		}
		plain := sample.Checked(func(c *registry.Check) { *c = sample.CheckOfType(checkType) })
		if err := plain.Validate(); err != nil {
			t.Errorf("a check of type %q is invalid (%v): set what it requires in CheckOfType in %s",
				checkType, err, sampleFile)
			continue
		}

		for _, f := range fields {
			name, isOfCheck := strings.CutPrefix(f.JSONPath, "checks[].")
			if !isOfCheck || !f.SetByNativeAPI() || name == "type" {
				continue
			}
			i := plain.Clone()
			f.In(i).Set(f.In(f.Changed))
			i.Checks[0].TLS = i.Checks[0].TLS || i.Checks[0].TLSSkipVerify
			err := i.Validate()

			// Without TLS, tls_skip_verify is always invalid. With it, the error is about tls.
			want := fmt.Sprintf("checks[0].%s: has no effect", strings.TrimSuffix(name, "_skip_verify"))
			isOwn := slices.Contains(strings.Fields("name deregister_after "+own), name)
			switch {
			case isOwn && err != nil:
				t.Errorf("%s is refused for the type %q (%v): %s", f.Path, checkType, err, advice)
			case !isOwn && !strings.HasPrefix(fmt.Sprint(err), want):
				t.Errorf("%s for the type %q: got the error %v, want %q: %s", f.Path, checkType, err, want, advice)
			}
		}
	}
}
