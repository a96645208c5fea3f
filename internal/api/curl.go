package api

import (
	"net/http"
	"net/url"
	"strings"
)

// Curl returns a curl command for a POSIX shell that sends the call to the first node of the client. The command
// contains no token.
func Curl[T any](c *Client, call Call[T]) (string, error) {
	node := c.endpoints.first()
	payload, err := call.encodeBody()
	if err != nil {
		return "", err
	}
	words := curl(node)
	if call.method != http.MethodGet {
		words = append(words, "-X", call.method)
	}
	words = append(words, quote(call.url(node)))
	if payload != nil {
		words = append(words, "-H", quote("Content-Type: "+TypeJSON), "-d", quote(string(payload)))
	}
	return strings.Join(words, " "), nil
}

// CurlSaveSnapshot returns the curl command for [SaveSnapshot] to a file, or to the standard output if file is "-".
func CurlSaveSnapshot(c *Client, stale bool, file string) string {
	words := append(curl(c.endpoints.first()), "--fail-with-body")
	if file != "-" {
		words = append(words, "-o", quote(file))
	}
	return strings.Join(append(words, quote(saveRequest(stale).url(c.endpoints.first()))), " ")
}

// CurlRestoreSnapshot returns the curl command for [RestoreSnapshot] from a file.
func CurlRestoreSnapshot(c *Client, file string) string {
	node := c.endpoints.first()
	return strings.Join(append(curl(node), "--fail-with-body", "-T", quote(file), quote(node.String()+PathSnapshot)), " ")
}

// CurlWatch returns the curl command for a watch from the start.
func CurlWatch(c *Client, w WatchRequest) string {
	node, call := c.endpoints.first(), w.request(Position{})
	return strings.Join(append(curl(node), "-N", "-H", quote("Accept: "+call.accept), quote(call.url(node))), " ")
}

func curl(node *url.URL) []string {
	if strings.Contains(node.Host, "[") {
		return []string{"curl", "--globoff"} // Otherwise curl takes the brackets of an IPv6 address for a pattern.
	}
	return []string{"curl"}
}

// quote quotes a word for the shell if necessary.
func quote(text string) string {
	const unquoted = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:=%@+,"
	if text != "" && strings.Trim(text, unquoted) == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
