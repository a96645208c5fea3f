package remote

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	// maxErrorBytes is how much of a response an error quotes.
	maxErrorBytes = 512

	// maxRetryAfter limits the pause that a server can ask for. Otherwise one wrong header or clock
	// would stop the sync until it is restarted.
	maxRetryAfter = 5 * time.Minute
)

// StatusError is a response whose status is not 200. For 401 and 403, it matches [ErrToken].
type StatusError struct {
	Status int

	text    string
	retryAt time.Time // zero if the response has no valid Retry-After header
}

func newStatusError(url string, response *http.Response) *StatusError {
	return &StatusError{
		Status:  response.StatusCode,
		text:    fmt.Sprintf("%s returned %s: %s", url, response.Status, messageOf(response)),
		retryAt: parseRetryAfter(response.Header.Get("Retry-After")),
	}
}

func (e *StatusError) Error() string {
	if e.Is(ErrToken) {
		return ErrToken.Error() + ": " + e.text
	}
	return e.text
}

// Is reports whether the target is [ErrToken] and the server has denied access.
func (e *StatusError) Is(target error) bool {
	isDenied := e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
	return isDenied && target == ErrToken
}

// messageOf returns the field "message" of an error in JSON, or else the beginning of the body.
func messageOf(response *http.Response) string {
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes))
	var decoded struct{ Message string }
	if json.Unmarshal(body, &decoded) == nil && decoded.Message != "" {
		return decoded.Message
	}
	return strings.TrimSpace(string(body))
}

// parseRetryAfter converts a number of seconds or a date to a time. It returns zero for other texts.
func parseRetryAfter(text string) time.Time {
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return time.Now().Add(min(time.Duration(seconds)*time.Second, maxRetryAfter))
	}
	if date, err := http.ParseTime(text); err == nil {
		return time.Now().Add(min(time.Until(date), maxRetryAfter))
	}
	return time.Time{}
}
