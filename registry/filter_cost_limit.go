package registry

import (
	"cmp"
	"errors"
	"regexp/syntax"

	"github.com/hashicorp/go-bexpr/grammar"
)

// maxFilterSteps limits the work to parse an expression, which grows exponentially with nested
// parentheses. It allows five levels, or 200 terms in a row.
const maxFilterSteps = 200_000

// The cost of an expression is an upper bound for the work to match one instance that has
// typicalMaxTags tags, and the most metadata and checks. Each comparison costs comparisonCost. A
// regular expression also costs the number of its instructions. maxFilterCost allows a regular
// expression of 50 characters for each tag, but not two nested loops over the tags.
const (
	maxFilterCost  = 4_096
	comparisonCost = 4
)

// filterCost adds up the cost of an expression.
type filterCost struct {
	total        int
	instructions int // of all regular expressions
}

var errFilterCost = errors.New(
	`expression is too expensive; avoid nesting "any" or "all", and use fewer or shorter regular expressions`)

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
		length := cmp.Or(lengths[e.Selector.Path[len(e.Selector.Path)-1]], max(typicalMaxTags, maxMetadata))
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
