package registry

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/hashicorp/go-bexpr"
	"github.com/hashicorp/go-bexpr/grammar"
)

// maxFilterSteps limits the work to parse an expression, which grows exponentially with nested parentheses. It allows
// five levels, or 200 terms in a row.
const maxFilterSteps = 200_000

// The cost of an expression is an upper bound for the work to match one instance that has the highest allowed number of
// tags, metadata and checks. Each comparison costs comparisonCost. A regular expression also costs the number of its
// instructions. maxFilterCost allows a regular expression of 50 characters for each tag, but not two nested loops over
// the tags.
const (
	maxFilterCost  = 4_096
	comparisonCost = 4
)

// Filter is a compiled expression over the fields of an instance, in the language of hashicorp/go-bexpr:
//
//	zone == "eu-1a" and "v2" in tags and metadata.version matches "^2\\."
//	lease is nil or any checks as c { c.status == "unhealthy" and c.interval == "10s" }
//
// Fields have their JSON names. Durations are strings in the form of [Duration.String]. A missing metadata key, or a
// field of a missing lease, is not equal to any value. A Filter is safe for concurrent use, but evaluates one instance
// at a time.
type Filter struct {
	mu        sync.Mutex // go-bexpr caches regular expressions without a lock.
	evaluator *bexpr.Evaluator
	size      int
}

// CompileFilter compiles an expression. It returns an [InvalidError] for bad syntax, unknown fields, comparisons
// that do not fit the type of the field, and expressions that could take too long.
func CompileFilter(expression string) (*Filter, error) {
	if n := len(expression); n > maxFilterBytes {
		return nil, tooLong("filter", n, maxFilterBytes)
	}
	// go-bexpr finds wrong fields and types only when it evaluates them, and does not return what it has parsed.
	parsed, err := grammar.Parse("", []byte(expression), grammar.MaxExpressions(maxFilterSteps))
	var cost filterCost
	if err == nil {
		err = cost.add(parsed, 1)
	}
	if err == nil {
		err = filterScope{}.check(parsed)
	}
	if err != nil {
		return nil, invalid("filter", "%v", err)
	}
	evaluator, err := bexpr.CreateEvaluator(expression,
		bexpr.WithMaxExpressions(maxFilterSteps), bexpr.WithHookFn(filterValue))
	if err != nil {
		return nil, invalid("filter", "%v", err)
	}

	const (
		syntaxTreeBytes  = 16  // for each byte of the expression
		instructionBytes = 128 // for each instruction of a regular expression
	)
	size := syntaxTreeBytes*len(expression) + instructionBytes*cost.instructions
	return &Filter{evaluator: evaluator, size: size}, nil
}

// Size returns the estimated memory of the filter in bytes.
func (f *Filter) Size() int { return f.size }

// String returns the expression.
func (f *Filter) String() string { return f.evaluator.Expression() }

// Match reports whether the expression is true for an instance. It is false if the expression can't be evaluated, for
// example because it refers to the second check of an instance with one check.
func (f *Filter) Match(i *Instance) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	matches, err := f.evaluator.Evaluate(i)
	return err == nil && matches
}

// filterValue converts values for go-bexpr: a duration to a string, and a missing lease to an empty map. The map
// lets an expression refer to a field of a missing lease, because go-bexpr does not treat a missing key as an error.
func filterValue(v reflect.Value) reflect.Value {
	switch v.Type() {
	case reflect.TypeFor[Duration]():
		return reflect.ValueOf(Duration(v.Int()).String())
	case reflect.TypeFor[*Lease]():
		if v.IsNil() {
			return reflect.ValueOf(map[string]string(nil))
		}
	}
	return v
}

// filterCost adds up the cost of an expression.
type filterCost struct {
	total        int
	instructions int // of all regular expressions
}

var errFilterCost = errors.New(
	`is too expensive: avoid "any" or "all" within another one, and long or repeated regular expressions`)

// add adds an expression that is evaluated a number of times for one instance. It compiles nothing.
func (c *filterCost) add(e any, times int) error {
	switch e := e.(type) {
	case *grammar.UnaryExpression:
		return c.add(e.Operand, times)
	case *grammar.BinaryExpression:
		if err := c.add(e.Left, times); err != nil {
			return err
		}
		return c.add(e.Right, times)
	case *grammar.CollectionExpression:
		lengths := map[string]int{"checks": MaxChecks, "headers": maxHeaders}
		length := cmp.Or(lengths[e.Selector.Path[len(e.Selector.Path)-1]], max(maxTags, maxMetadata))
		return c.add(e.Inner, min(times*length, maxFilterCost))
	case *grammar.MatchExpression:
		instructions := 0
		if e.Operator == grammar.MatchMatches || e.Operator == grammar.MatchNotMatches {
			re, err := syntax.Parse(e.Value.Raw, syntax.Perl)
			if err != nil {
				return err
			}
			instructions = instructionsOf(re)
		}
		c.instructions += instructions
		c.total += times * (comparisonCost + instructions)
	}
	if c.total > maxFilterCost {
		return errFilterCost
	}
	return nil
}

// instructionsOf estimates the size of a compiled regular expression.
// A repetition such as a{1000} is compiled as copies.
func instructionsOf(re *syntax.Regexp) int {
	n := 1
	switch re.Op {
	case syntax.OpLiteral:
		n = len(re.Rune)
	case syntax.OpCharClass:
		n += len(re.Rune) / 32 // A class such as \pL has hundreds of ranges.
	default:
		for _, sub := range re.Sub {
			n += instructionsOf(sub)
		}
	}
	if re.Op == syntax.OpRepeat {
		n *= max(re.Min, re.Max, 1)
	}
	return min(n, maxFilterCost)
}

// filterScope holds the types of the variables that the enclosing "any" and "all" expressions define.
type filterScope map[string]reflect.Type

// check returns an error if an expression uses unknown fields or operators that do not fit their types.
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
		return fmt.Errorf("%q can't be both the index and the value of %s", names.Index, e.Selector)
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
			return fmt.Errorf("%s is %s, not %q", e.Selector, kindName(t), e.Value.Raw)
		}
		canonical := map[string]string{"address": canonicalAddress(e.Value.Raw), "service": FoldName(e.Value.Raw)}
		if stored, ok := canonical[strings.Join(e.Selector.Path, ".")]; ok && stored != e.Value.Raw {
			return fmt.Errorf("the %s %q is stored as %q; use this spelling", e.Selector, e.Value.Raw, stored)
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
		return fmt.Errorf("%q does not work on %s, which is %s", operator, e.Selector, kindName(t))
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
				return nil, fmt.Errorf("unknown field %q; the fields are %s", strings.Join(path[:n+1], "."),
					strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
			}
			t = field
		case reflect.Map:
			t = t.Elem()
		case reflect.Slice:
			if _, err := strconv.ParseUint(part, 10, 31); err != nil {
				return nil, fmt.Errorf("%q is not a position in the list %s", part, parent)
			}
			t = t.Elem()
		default:
			return nil, fmt.Errorf("%s has no field %q: it is %s", parent, part, kindName(t))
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
