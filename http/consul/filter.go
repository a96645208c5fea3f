package consul

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"

	"github.com/hashicorp/go-bexpr/grammar"
)

// The limits of a filter. They bound the time to parse it, and to match one element.
const (
	maxFilterBytes  = 4_096
	maxFilterSteps  = 200_000 // of the parser
	maxPatternBytes = 256     // of a regular expression
	maxInstructions = 512     // of all compiled regular expressions
)

// filter is an expression over the fields of the elements of a response.
//
// Consul uses an old version of go-bexpr, in which a path may lead through a list: "Checks.Status
// == passing" holds if any check passes. Newer versions refuse that. So the library only parses the
// expression, and this file evaluates it.
type filter struct {
	holds        func(reflect.Value) bool
	length       int // of the expression
	instructions int // of its regular expressions
}

// filterKey determines a [filter].
type filterKey struct {
	expression string
	element    reflect.Type
}

// Size returns the estimated memory of the filter in bytes.
func (f *filter) Size() int {
	const (
		syntaxTreeBytes  = 16  // for each byte of the expression
		instructionBytes = 128 // for each instruction of a regular expression
	)
	return syntaxTreeBytes*f.length + instructionBytes*f.instructions
}

// matches reports whether an element matches. A nil filter matches every element.
func (f *filter) matches(element any) bool {
	return f == nil || f.holds(reflect.ValueOf(element))
}

// takeFilter compiles the filter of a call, if it has one, for elements of type T.
func takeFilter[T any](c *call) error {
	expression := c.params.Get("filter")
	if expression == "" {
		return nil
	}
	key := filterKey{expression: strings.Clone(expression), element: reflect.TypeFor[T]()}
	compiled, err := c.filters.Get(key, func() (compiled *filter, err error) {
		err = c.compute(func(context.Context) (err error) {
			if compiled, err = compileFilter(key.expression, key.element); err != nil {
				return refuse(http.StatusInternalServerError, "Failed to create boolean expression evaluator: %v", err)
			}
			return nil
		})
		return compiled, err
	})
	if err != nil {
		return err
	}
	c.filter = compiled
	return c.caller.Reserve(nil, compiled.Size())
}

func compileFilter(expression string, element reflect.Type) (*filter, error) {
	if len(expression) > maxFilterBytes {
		return nil, fmt.Errorf("filter is longer than %d bytes", maxFilterBytes)
	}
	parsed, err := grammar.Parse("", []byte(expression), grammar.MaxExpressions(maxFilterSteps))
	if err != nil {
		return nil, fmt.Errorf("%w; if the syntax is correct, "+
			"try nesting parentheses fewer than three levels deep", err)
	}
	f := &filter{length: len(expression)}
	f.holds, err = f.compile(parsed, element)
	return f, err
}

type predicate = func(reflect.Value) bool

func (f *filter) compile(e any, t reflect.Type) (predicate, error) {
	switch e := e.(type) {
	case *grammar.UnaryExpression:
		operand, err := f.compile(e.Operand, t)
		return func(v reflect.Value) bool { return !operand(v) }, err
	case *grammar.BinaryExpression:
		left, err := f.compile(e.Left, t)
		if err != nil {
			return nil, err
		}
		right, err := f.compile(e.Right, t)
		if e.Operator == grammar.BinaryOpAnd {
			return func(v reflect.Value) bool { return left(v) && right(v) }, err
		}
		return func(v reflect.Value) bool { return left(v) || right(v) }, err
	case *grammar.MatchExpression:
		holds, err := f.follow(e, e.Selector.Path, t)
		if err != nil {
			return nil, fmt.Errorf("selector %q: %w", e.Selector, err)
		}
		return holds, nil
	default:
		return nil, errors.New(`"any" and "all" are not supported; ` +
			"use a selector such as Checks.Status, which matches any element")
	}
}

// isNegation reports whether an operator is the opposite of another one.
func isNegation(operator grammar.MatchOperator) bool {
	switch operator {
	case grammar.MatchNotEqual,
		grammar.MatchNotIn,
		grammar.MatchNotContains,
		grammar.MatchIsNotEmpty,
		grammar.MatchNotMatches:
		return true
	default:
		return false
	}
}

// holdsForMissing reports whether a comparison holds for a nil pointer, or for a key that a map
// does not have. A missing value is empty, and it neither equals, contains nor matches anything.
func holdsForMissing(operator grammar.MatchOperator) bool {
	switch operator {
	case grammar.MatchIsEmpty:
		return true
	case grammar.MatchIsNotEmpty:
		return false
	default:
		return isNegation(operator)
	}
}

// follow compiles a comparison with the value at the end of a path.
func (f *filter) follow(e *grammar.MatchExpression, path []string, t reflect.Type) (predicate, error) {
	negated := isNegation(e.Operator)
	ifMissing := holdsForMissing(e.Operator)
	kind := t.Kind()

	switch {
	case kind == reflect.Pointer:
		inner, err := f.follow(e, path, t.Elem())
		return func(v reflect.Value) bool {
			if v.IsNil() {
				return ifMissing
			}
			return inner(v.Elem())
		}, err
	case len(path) == 0:
		holds, err := f.compare(e, t)
		return func(v reflect.Value) bool { return holds(v) != negated }, err
	case kind == reflect.Slice:
		inner, err := f.follow(e, path, t.Elem())
		return func(v reflect.Value) bool { return anyElement(v, inner) }, err
	case kind == reflect.Map:
		inner, err := f.follow(e, path[1:], t.Elem())
		key := reflect.ValueOf(path[0])
		return func(v reflect.Value) bool {
			value := v.MapIndex(key)
			if !value.IsValid() {
				return ifMissing
			}
			return inner(value)
		}, err
	case kind == reflect.Struct:
		if field, ok := t.FieldByName(path[0]); ok && field.IsExported() {
			inner, err := f.follow(e, path[1:], field.Type)
			return func(v reflect.Value) bool { return inner(v.FieldByIndex(field.Index)) }, err
		}
	}
	return nil, fmt.Errorf("unknown field %q", path[0])
}

func anyElement(list reflect.Value, holds predicate) bool {
	for n := range list.Len() {
		if holds(list.Index(n)) {
			return true
		}
	}
	return false
}

// compare compiles a comparison with a value of type t. It treats a negated operator like its
// opposite, so the caller must negate the result.
func (f *filter) compare(e *grammar.MatchExpression, t reflect.Type) (predicate, error) {
	kind := t.Kind()
	switch e.Operator {
	case grammar.MatchEqual, grammar.MatchNotEqual:
		return equalTo(e.Value.Raw, t)
	case grammar.MatchIn, grammar.MatchNotIn, grammar.MatchContains, grammar.MatchNotContains:
		switch kind {
		case reflect.String:
			return func(v reflect.Value) bool { return strings.Contains(v.String(), e.Value.Raw) }, nil
		case reflect.Map:
			return func(v reflect.Value) bool { return v.MapIndex(reflect.ValueOf(e.Value.Raw)).IsValid() }, nil
		case reflect.Slice:
			equal, err := equalTo(e.Value.Raw, t.Elem())
			return func(v reflect.Value) bool { return anyElement(v, equal) }, err
		}
	case grammar.MatchIsEmpty, grammar.MatchIsNotEmpty:
		switch kind {
		case reflect.String, reflect.Map, reflect.Slice:
			return func(v reflect.Value) bool { return v.Len() == 0 }, nil
		}
	case grammar.MatchMatches, grammar.MatchNotMatches:
		if kind == reflect.String {
			return f.matching(e.Value.Raw)
		}
	}
	return nil, fmt.Errorf("operator %q is not supported for this field", strings.ToLower(e.Operator.String()))
}

func equalTo(literal string, t reflect.Type) (predicate, error) {
	if t == reflect.TypeFor[serviceName]() {
		return func(v reflect.Value) bool { return strings.EqualFold(v.String(), literal) }, nil
	}
	switch t.Kind() {
	case reflect.String:
		return func(v reflect.Value) bool { return v.String() == literal }, nil
	case reflect.Bool:
		want, err := strconv.ParseBool(literal)
		return func(v reflect.Value) bool { return v.Bool() == want }, err
	case reflect.Int:
		want, err := strconv.ParseInt(literal, 0, 64)
		return func(v reflect.Value) bool { return v.Int() == want }, err
	default:
		return nil, errors.New("this field cannot be compared with a value")
	}
}

func (f *filter) matching(pattern string) (predicate, error) {
	tooLarge := errors.New("regular expressions in the filter are too long")
	if len(pattern) > maxPatternBytes {
		return nil, tooLarge
	}

	// Package regexp does not tell the size of a program, so the pattern is first compiled to count
	// its instructions.
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return nil, err
	}
	f.instructions += len(program.Inst)
	if f.instructions > maxInstructions {
		return nil, tooLarge
	}

	re, err := regexp.Compile(pattern)
	return func(v reflect.Value) bool { return re.MatchString(v.String()) }, err
}
