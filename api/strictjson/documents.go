package strictjson

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/internal/textfile"
)

// Documents parses a YAML or JSON file, and returns the root of each document that is not empty.
// It refuses a file that would take much more memory or time than others within the limit.
func Documents(text []byte, limit textfile.Limit) ([]*yaml.Node, error) {
	if err := checkEncoding(text); err != nil {
		return nil, err
	}
	if err := checkDensity(text, limit); err != nil {
		return nil, err
	}
	roots, err := parse(text)
	if err != nil {
		return nil, err
	}
	sizes := sizeChecker{limit: limit, anchored: map[*yaml.Node]int{}}
	for _, root := range roots {
		if _, err := sizes.measure(root); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(roots, func(n *yaml.Node) bool { return n.Tag == "!!null" }), nil
}

// Document is like [Documents] for a small file with one document. It returns nil if there is none.
func Document(text []byte) (root *yaml.Node, _ error) {
	roots, err := Documents(text, textfile.Small)
	if len(roots) > 1 {
		return nil, fmt.Errorf("line %d: the file contains more than one YAML document; merge them", roots[1].Line)
	}
	if len(roots) == 1 {
		root = roots[0]
	}
	return root, err
}

// checkEncoding names the line that is not text, which the YAML parser does not.
func checkEncoding(text []byte) error {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
			return fmt.Errorf("line %d: the text is not UTF-8; save the file in that encoding", number)
		}
	}
	return nil
}

// startsAsJSON matches an object with a quoted name.
var startsAsJSON = regexp.MustCompile(`^\s*\{\s*"`)

// parse reads JSON, or else YAML. If the text is neither, the error is for the format that it resembles.
func parse(text []byte) ([]*yaml.Node, error) {
	roots, jsonErr := parseJSON(text)
	if jsonErr == nil {
		return roots, nil
	}
	if errors.Is(jsonErr, io.ErrUnexpectedEOF) {
		return nil, errors.New("the JSON ends in the middle of a value; check that the file is complete")
	}
	roots, err := parseYAML(text)
	syntax, hasOffset := errors.AsType[*jsontext.SyntacticError](jsonErr)
	isBrokenJSON := err != nil && startsAsJSON.Match(text)
	if isBrokenJSON && hasOffset {
		line := 1 + bytes.Count(text[:syntax.ByteOffset], []byte("\n"))
		return nil, fmt.Errorf("line %d: invalid JSON: %w", line, syntax.Err)
	}
	return roots, err
}

// noBreakSpace is the advice for a character that text gets when it is copied from a web page.
const noBreakSpace = "a no-break space (U+00A0) stands where YAML needs a plain one; replace it"

func parseYAML(text []byte) (roots []*yaml.Node, _ error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case errors.Is(err, io.EOF):
			return roots, nil
		case err != nil:
			return nil, explainYAML(text, err)
		}
		roots = append(roots, document.Content...)
	}
}

// explainYAML adds the causes that are hard to see: characters that editors show as spaces, and a
// bracket or a quote that an earlier line has opened.
func explainYAML(text []byte, err error) error {
	syntax, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return err
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if number == syntax.Mark.Line && bytes.HasPrefix(bytes.TrimLeft(line, " -"), []byte("\t")) {
			return fmt.Errorf("line %d: YAML does not allow a tab as indentation; indent with spaces", number)
		}
		// The parser takes such a line for text, and fails in a later one.
		isIndented := bytes.HasPrefix(bytes.TrimLeft(line, " -"), []byte("\u00a0"))
		hasNoBreakSpace := isIndented || bytes.Contains(line, []byte(":\u00a0"))
		if number <= syntax.Mark.Line && hasNoBreakSpace {
			return fmt.Errorf("line %d: %s", number, noBreakSpace)
		}
	}
	if start := syntax.ContextMark.Line; start > 0 && start != syntax.Mark.Line {
		return fmt.Errorf("%w, %s that starts on line %d", err, syntax.ContextMsg, start)
	}
	return err
}
