package apiclient

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/api"
)

// Curl returns a curl command for a POSIX shell that sends the call to the first node of the client. The command
// contains no token, but reads it from where the client does.
func Curl[T any](c *Client, call Call[T]) (string, error) {
	node := c.endpoints.first()
	payload, err := call.encodeBody()
	if err != nil {
		return "", err
	}
	words := c.curl()
	if call.method != http.MethodGet {
		words = append(words, "-X", call.method)
	}
	words = append(words, quote(call.url(node)))
	if call.ifMatch != 0 {
		words = append(words, "-H", quote(fmt.Sprintf(`If-Match: "%d"`, call.ifMatch)))
	}
	if payload != nil {
		words = append(words, "-H", quote("Content-Type: "+api.TypeJSON), "-d", quote(string(payload)))
	}
	return strings.Join(words, " "), nil
}

// CurlSaveSnapshot returns the curl command for [SaveSnapshot] to a file, or to the standard output if file is "-".
func CurlSaveSnapshot(c *Client, stale bool, file string) string {
	words := append(c.curl(), "--fail-with-body")
	if file != "-" {
		words = append(words, "-o", quote(file))
	}
	return strings.Join(append(words, quote(saveRequest(stale).url(c.endpoints.first()))), " ")
}

// CurlRestoreSnapshot returns the curl command for [RestoreSnapshot] from a file.
func CurlRestoreSnapshot(c *Client, tokens, file string) string {
	target := restoreRequest(tokens).url(c.endpoints.first())
	return strings.Join(append(c.curl(), "--fail-with-body", "-T", quote(file), quote(target)), " ")
}

// CurlWatch returns the curl command for a watch from the start.
func CurlWatch(c *Client, w WatchRequest) string {
	node, call := c.endpoints.first(), w.request(Position{})
	return strings.Join(append(c.curl(), "-N", "-H", quote("Accept: "+call.accept), quote(call.url(node))), " ")
}

// curl returns the start of a command, with the credentials.
func (c *Client) curl() []string {
	words, source := []string{"curl"}, c.credentials.source
	// The shell's printf is no process, so the process list does not show the token.
	const withToken = `printf 'Authorization: Bearer %%s' "%s" | curl -H @-`
	if source.TokenFile != "" {
		words[0] = fmt.Sprintf(withToken, "$(cat "+quote(source.TokenFile)+")")
	} else if source.Token != "" {
		words[0] = fmt.Sprintf(withToken, "$"+EnvToken)
	}
	if path := source.caFile(); path != "" {
		words = append(words, "--cacert", quote(path))
	}
	if dir := source.TLSDir; dir != "" && !source.hasToken() {
		words = append(words, "--cert", quote(filepath.Join(dir, auth.CertificateFile)), "--key", quote(filepath.Join(dir, auth.KeyFile)))
	}
	if strings.Contains(c.endpoints.first().Host, "[") {
		words = append(words, "--globoff") // Otherwise curl takes the brackets of an IPv6 address for a pattern.
	}
	return words
}

func quote(text string) string {
	const unquoted = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:=%@+,"
	if text != "" && strings.Trim(text, unquoted) == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
