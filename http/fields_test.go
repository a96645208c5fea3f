package http

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/strictjson"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestEveryFieldSurvivesAWriteAndARead(t *testing.T) {
	wantFieldsSurvive(t, sample.InstanceFields(), func(i *registry.Instance) string {
		return api.PathInstance(i.Service, i.ID)
	})
	wantFieldsSurvive(t, sample.PolicyFields(), func(p *registry.Policy) string { return api.PathPolicy(p.Service) })
}

// wantFieldsSurvive writes the base of each field and then its change, because a write can also be lost by looking like
// a repetition.
func wantFieldsSurvive[T any](t *testing.T, fields []sample.Field[T], pathOf func(*T) string) {
	for _, field := range fields {
		if !field.SetByNativeAPI() {
			continue
		}
		t.Run(field.Path, func(t *testing.T) {
			f := newFixture(t)
			for _, sent := range []*T{field.Base, field.Changed} {
				body, err := json.Marshal(sent)
				if err != nil {
					t.Fatal(err)
				}
				if r := f.call("PUT", pathOf(sent), string(body)); r.Code != 200 && r.Code != 201 {
					t.Fatalf("%s is refused with status %d, want it accepted: %s", field.Path, r.Code, r.Body)
				}
			}
			read := decode[T](f.get(pathOf(field.Changed)).wantStatus(200))
			if !field.SameIn(&read, field.Changed) {
				t.Errorf("%s is accepted and then lost: wrote %v, read %v; the tests TestEveryField of registry and "+
					"store/codec name the place", field.Path, field.In(field.Changed), field.In(&read))
			}
		})
	}
}

func TestEveryFieldIsDecodedStrictly(t *testing.T) {
	wantStrictDecoding(t, sample.InstanceFields(), (*registry.Instance).Normalize)
	wantStrictDecoding(t, sample.PolicyFields(), (*registry.Policy).Normalize)
}

func wantStrictDecoding[T any](t *testing.T, fields []sample.Field[T], normalize func(*T) T) {
	t.Helper()
	const file = "api/strictjson/decode.go"
	accepts := func(jsonPath, value string) bool {
		return strictjson.Decode([]byte(bodyWith(jsonPath, value)), new(T)) == nil
	}
	checkedLists := map[string]bool{}
	for _, f := range fields {
		if !f.SetByNativeAPI() || f.JSONPath == "" {
			continue
		}

		if f.Type.Kind() == reflect.Map && accepts(f.JSONPath, `{"key": null}`) {
			t.Errorf("%s accepts null as a value: add it to isMap in %s", f.Path, file)
		}

		if end := strings.LastIndex(f.JSONPath, "[]"); end >= 0 && !checkedLists[f.JSONPath[:end]] {
			list := f.JSONPath[:end]
			checkedLists[list] = true
			if accepts(list, "["+strings.Repeat("{},", 20_000)+"{}]") {
				t.Errorf("the list %s can take any amount of memory: add limitElements to options in %s", list, file)
			}
		}

		f.In(f.Changed).SetZero()
		hasDefault := !f.In(new(normalize(f.Changed))).IsZero()
		zero, _ := json.Marshal(f.In(f.Changed).Interface())
		if hasDefault && string(zero) != "null" && accepts(f.JSONPath, string(zero)) {
			t.Errorf("%s accepts %s and replaces it by the default: add it to zeroHints in %s", f.Path, zero, file)
		}
	}
}

// bodyWith returns a JSON object that has only one value, at a path such as "checks[].port".
func bodyWith(jsonPath, value string) string {
	for _, step := range slices.Backward(strings.Split(jsonPath, ".")) {
		name, isList := strings.CutSuffix(step, "[]")
		if isList {
			value = "[" + value + "]"
		}
		value = fmt.Sprintf("{%q: %s}", name, value)
	}
	return value
}

func TestEveryCheckTypeIsInOpenAPI(t *testing.T) {
	var checkTypes []string
	for _, checkType := range registry.CheckTypes() {
		checkTypes = append(checkTypes, string(checkType))
	}
	documented := readOpenAPI(t).Components.Schemas["CheckDefinition"].Properties["type"].Enum
	wantDocumented(t, "values of CheckDefinition.type", documented, checkTypes)
}
