package probe

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

func (p *Prober) probeHTTP(ctx context.Context, t *Target) (Result, error) {
	header := http.Header{"User-Agent": {p.config.UserAgent}}
	for name, value := range t.Check.Headers {
		header.Set(name, value)
	}
	response, err := p.followRedirects(ctx, t, header)
	if err != nil {
		return Result{}, err
	}
	defer discardBody(response)

	r := evaluateStatus(response.StatusCode, t.Check.ExpectStatus)
	if !r.Outcome.Good() || response.StatusCode == http.StatusSwitchingProtocols {
		return r, nil
	}

	body, err := io.ReadAll(io.LimitReader(response.Body, maxBody))
	if err != nil {
		return Result{}, err
	}
	if !bytes.Contains(body, []byte(t.Check.ExpectBody)) {
		output := fmt.Sprintf("%s, but the expected string is not in the first %d bytes of the body", r.Output, maxBody)
		return Result{Outcome: Failed, Output: output}, nil
	}
	return r, nil
}

// evaluateStatus compares a status code with the expected one.
// If expected is 0, any code from 200 to 299 passes.
func evaluateStatus(code, expected int) Result {
	output := strings.TrimSpace(fmt.Sprintf("%d %s", code, http.StatusText(code)))
	switch {
	case code == expected, expected == 0 && isSuccess(code):
		return Result{Outcome: Passed, Output: output}
	case code == http.StatusTooManyRequests:
		return Result{Outcome: Warning, Output: output}
	case isRedirect(code) && !isRedirect(expected):
		rule := fmt.Sprintf("checks follow at most %d redirects, and only to the same address and port", maxRedirects)
		return Result{Outcome: Failed, Output: output + "; " + rule}
	case expected != 0:
		return Result{Outcome: Failed, Output: fmt.Sprintf("%s, expected %d", output, expected)}
	default:
		return Result{Outcome: Failed, Output: output}
	}
}

func isSuccess(code int) bool {
	return code >= http.StatusOK && code < http.StatusMultipleChoices
}

func isRedirect(code int) bool {
	return code >= http.StatusMultipleChoices && code < http.StatusBadRequest
}
