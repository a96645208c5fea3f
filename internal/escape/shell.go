package escape

import (
	"regexp"
	"slices"
	"strings"
)

// plainWord matches a word that no shell interprets. In zsh, a leading = is special.
var plainWord = regexp.MustCompile(`^[\w@%+:,./-][\w@%+:,./=-]*$`)

// Word quotes text for a POSIX shell, if it needs that. Unprintable characters become the escapes
// of [Line]. The dashboard has the same rule in format.js.
func Word(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(Line(text), "'", `'\''`) + "'"
}

// special matches an ASCII character that a shell may interpret.
var special = regexp.MustCompile(`[^\w@%+:,./\-[:^ascii:]]`)

// argument is like [Word], but uses backslashes. Messages show a command between quotes, where more
// quotes would be confusing, and would expose the text if the outer ones were copied too.
func argument(text string) string {
	if text == "" || plainWord.MatchString(text) {
		return Word(text)
	}
	return special.ReplaceAllString(Line(text), `\$0`)
}

// Command returns a command of Muster that a user can paste into a shell. It replaces each word %s
// of the template with the next value, escaped for the shell. Flags must come last in the template.
// If an argument begins with a hyphen, the flags move to the front, and -- ends them.
func Command(template string, values ...string) string {
	words := strings.Fields(template)
	firstValue := slices.Index(words, "%s")
	firstFlag := slices.IndexFunc(words, func(word string) bool { return strings.HasPrefix(word, "-") })
	if firstFlag < 0 {
		firstFlag = len(words)
	}

	looksLikeFlag := false
	for n, word := range words {
		if word == "%s" {
			if n < firstFlag && strings.HasPrefix(values[0], "-") {
				looksLikeFlag = true
			}
			words[n] = argument(values[0])
			values = values[1:]
		}
	}
	if looksLikeFlag {
		words = slices.Concat(words[:firstValue], words[firstFlag:], []string{"--"}, words[firstValue:firstFlag])
	}
	return strings.Join(words, " ")
}
