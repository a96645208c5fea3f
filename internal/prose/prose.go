// Package prose has the pieces of sentences that the messages of a node share.
package prose

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"
)

// List returns "a, b and c". It counts the words beyond the fifth.
func List(words []string) string {
	const maxWords = 5
	if more := len(words) - maxWords; more > 0 {
		words = append(slices.Clone(words[:maxWords]), fmt.Sprintf("%d more", more))
	}
	return english.WordSeries(words, "and")
}

// InParentheses returns " (text)", or "" for an empty text.
func InParentheses(text string) string {
	if text == "" {
		return ""
	}
	return " (" + text + ")"
}
