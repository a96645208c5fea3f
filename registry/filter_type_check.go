package registry

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-bexpr/grammar"
)

// filterScope holds the types of the variables that the enclosing "any" and "all" expressions
// define.
type filterScope map[string]reflect.Type

// check returns an error if an expression uses unknown fields or operators that do not fit their
// types.
func (s filterScope) check(e any) error {
	switch e := e.(type) {
	case *grammar.UnaryExpression:
		return s.check(e.Operand)
	case *grammar.BinaryExpression:
		if err := s.check(e.Left); err != nil {
			return err
		}
		return s.check(e.Right)
	case *grammar.CollectionExpression:
		return s.checkCollection(e)
	case *grammar.MatchExpression:
		return s.checkMatch(e)
	default:
		return fmt.Errorf("expressions of type %T are not supported", e)
	}
}

func (s filterScope) checkCollection(e *grammar.CollectionExpression) error {
	t, err := s.resolve(e.Selector.Path)
	if err != nil {
		return err
	}
	key := reflect.TypeFor[int]()
	names := e.NameBinding
	inner := filterScope{}
	maps.Copy(inner, s)
	switch t.Kind() {
	case reflect.Slice:
		inner[names.Default] = t.Elem()
	case reflect.Map:
		key = t.Key()
		inner[names.Default] = key
	default:
		return fmt.Errorf("%s is not a list or a map", e.Selector)
	}
	if names.Index != "" && names.Index == names.Value {
		return fmt.Errorf("cannot use %q as both the index and the value variable for %s", names.Index, e.Selector)
	}
	inner[names.Index] = key
	inner[names.Value] = t.Elem()
	delete(inner, "") // The names that the expression does not set are empty.
	return inner.check(e.Inner)
}

func (s filterScope) checkMatch(e *grammar.MatchExpression) error {
	t, err := s.resolve(e.Selector.Path)
	if err != nil {
		return err
	}
	var kinds []reflect.Kind // that the operator works on
	switch e.Operator {
	case grammar.MatchEqual, grammar.MatchNotEqual:
		kinds = []reflect.Kind{reflect.String, reflect.Bool, reflect.Int, reflect.Uint64}
		if !validLiteral(t.Kind(), e.Value.Raw) {
			return fmt.Errorf("%s is %s and cannot be compared with %q", e.Selector, kindName(t), e.Value.Raw)
		}
		canonical := map[string]string{"address": canonicalAddress(e.Value.Raw), "service": FoldName(e.Value.Raw)}
		if stored, ok := canonical[strings.Join(e.Selector.Path, ".")]; ok && stored != e.Value.Raw {
			return fmt.Errorf("%s values are normalized, so %q is stored as %q; use that spelling in the filter",
				e.Selector, e.Value.Raw, stored)
		}
	case grammar.MatchIn, grammar.MatchNotIn, grammar.MatchContains, grammar.MatchNotContains:
		kinds = []reflect.Kind{reflect.String, reflect.Map}
		if t == reflect.TypeFor[[]string]() {
			return nil
		}
	case grammar.MatchMatches, grammar.MatchNotMatches:
		kinds = []reflect.Kind{reflect.String}
		if _, err := regexp.Compile(e.Value.Raw); err != nil {
			return err
		}
	case grammar.MatchIsEmpty, grammar.MatchIsNotEmpty:
		kinds = []reflect.Kind{reflect.String, reflect.Map, reflect.Slice}
	case grammar.MatchIsNil, grammar.MatchIsNotNil:
		kinds = []reflect.Kind{reflect.Map, reflect.Slice, reflect.Pointer}
	}
	if !slices.Contains(kinds, t.Kind()) {
		operator := strings.ToLower(e.Operator.String())
		return fmt.Errorf("operator %q cannot be applied to %s, which is %s", operator, e.Selector, kindName(t))
	}
	return nil
}

func validLiteral(kind reflect.Kind, raw string) bool {
	var err error
	switch kind {
	case reflect.Bool:
		_, err = strconv.ParseBool(raw)
	case reflect.Int:
		_, err = strconv.ParseInt(raw, 0, 64)
	case reflect.Uint64:
		_, err = strconv.ParseUint(raw, 0, 64)
	}
	return err == nil
}

// resolve returns the type that a selector leads to. Durations are strings.
func (s filterScope) resolve(path []string) (reflect.Type, error) {
	t := reflect.TypeFor[Instance]()
	first := 0
	if variable, ok := s[path[0]]; ok {
		t = variable
		first = 1
	}
	for n := first; n < len(path); n++ {
		part := path[n]
		parent := strings.Join(path[:n], ".")
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		switch t.Kind() {
		case reflect.Struct:
			fields := filterFields(t)
			field, ok := fields[part]
			if !ok {
				return nil, fmt.Errorf("unknown field %q; valid fields are %s", strings.Join(path[:n+1], "."),
					strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
			}
			t = field
		case reflect.Map:
			t = t.Elem()
		case reflect.Slice:
			if _, err := strconv.ParseUint(part, 10, 31); err != nil {
				return nil, fmt.Errorf("%q is not a valid index for list %s", part, parent)
			}
			t = t.Elem()
		default:
			return nil, fmt.Errorf("%s is %s and has no field %q", parent, kindName(t), part)
		}
	}
	return t, nil
}

// filterFields returns the types of the fields of a struct, by the names that expressions use.
func filterFields(t reflect.Type) map[string]reflect.Type {
	fields := map[string]reflect.Type{}
	for field := range t.Fields() {
		fields[field.Tag.Get("bexpr")] = field.Type
		if field.Type == reflect.TypeFor[Duration]() {
			fields[field.Tag.Get("bexpr")] = reflect.TypeFor[string]()
		}
	}
	delete(fields, "-")
	return fields
}

func kindName(t reflect.Type) string {
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "a boolean"
	case reflect.Int, reflect.Uint64:
		return "a number"
	case reflect.Slice:
		return "a list"
	case reflect.Map:
		return "a map"
	default:
		return "an object"
	}
}
