package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// contract lists the codes and their status, as in docs/reference/api-concepts.md.
var contract = map[Code]int{
	"invalid_request": 400, "unauthorized": 401, "forbidden": 403,
	"not_found": 404, "service_not_found": 404, "instance_not_found": 404, "node_not_found": 404,
	"check_not_found": 404, "watch_not_found": 404, "token_not_found": 404, "policy_not_found": 404,
	"rollout_not_found":  404,
	"method_not_allowed": 405, "conflict": 409, "superseded": 409, "precondition_failed": 412, "too_large": 413,
	"unsupported_media_type": 415, "rate_limited": 429, "internal": 500,
	"not_ready": 503, "no_leader": 503, "too_stale": 503, "overloaded": 503, "node_too_old": 503,
	"index_not_reached": 504, "timeout": 504, "disk_full": 507,
}

func TestCodesMatchTheContract(t *testing.T) {
	seen := make(map[Code]bool)
	for _, m := range codes {
		if seen[m.code] {
			t.Errorf("duplicate code %s", m.code)
		}
		seen[m.code] = true
		if want, ok := contract[m.code]; !ok || m.status != want {
			t.Errorf("%s has status %d; the contract says %d", m.code, m.status, want)
		}
		if m.title == "" || m.err == nil {
			t.Errorf("%s lacks a title or an error", m.code)
		}
	}
	for code := range contract {
		if !seen[code] {
			t.Errorf("%s is missing", code)
		}
	}
}

func TestEachCodeHasItsOwnError(t *testing.T) {
	for _, m := range codes {
		if got := ErrorCode(fmt.Errorf("while testing: %w", m.err)); got != m.code {
			t.Errorf("%v has code %s, want %s", m.err, got, m.code)
		}
	}
}

func TestRetryableCodes(t *testing.T) {
	for code, status := range contract {
		passing := status == 429 || status == 503 || status == 504
		if code.Retryable() != passing {
			t.Errorf("%s (%d): retryable is %t, want %v", code, status, code.Retryable(), passing)
		}
	}
}

func TestContextErrorIsATimeout(t *testing.T) {
	for _, err := range []error{context.DeadlineExceeded, fmt.Errorf("waiting: %w", context.Canceled)} {
		if got := ErrorCode(err); got != CodeTimeout {
			t.Errorf("%v has code %s, want %s", err, got, CodeTimeout)
		}
	}
}

func TestUnknownErrorIsInternal(t *testing.T) {
	if got := ErrorCode(errors.New("disk on fire")); got != CodeInternal {
		t.Errorf("got %s, want %s", got, CodeInternal)
	}
}

func TestUnknownCodeIsKept(t *testing.T) {
	const code = Code("quota_exceeded")
	if code.Err() != nil || code.Retryable() || code.Status() != 500 || code.Title() != string(code) {
		t.Errorf("unknown code: %v, %d, %q, want no sentinel, 500 and the code as title", code.Err(), code.Status(),
			code.Title())
	}
}

// across encodes and decodes a problem.
func across(t *testing.T, p *Problem) *Problem {
	t.Helper()
	body, err := json.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	return ParseProblem(p.Status, body)
}

func TestErrorSurvivesEncoding(t *testing.T) {
	for _, m := range codes {
		sent := fmt.Errorf("%w: in this case", m.err)
		got := error(across(t, ProblemFromError(sent)))
		for _, other := range codes {
			if is := errors.Is(got, other.err); is != (other.code == m.code) {
				t.Errorf("%s: after the wire, errors.Is(%v) is %t", m.code, other.err, is)
			}
		}
		if !strings.Contains(got.Error(), sent.Error()) {
			t.Errorf("%s: %q has lost the detail %q", m.code, got, sent)
		}
		if title := strings.ToLower(m.title); strings.HasPrefix(strings.ToLower(got.Error()), title+": "+title) {
			t.Errorf("%s: %q repeats the title", m.code, got)
		}
		if fault.IsUnknown(got) {
			t.Errorf("%s: the outcome of a read is unknown", m.code)
		}
	}
}

func TestOutcomeSurvivesEncoding(t *testing.T) {
	applied := across(t, WriteProblemFromError(fault.ErrNoLeader))
	if applied.Outcome != NotApplied || fault.IsUnknown(applied) {
		t.Errorf("a write that was not applied arrives as %q", applied.Outcome)
	}
	lost := across(t, WriteProblemFromError(fault.Unknown(fault.ErrTimeout)))
	if lost.Outcome != OutcomeUnknown || !fault.IsUnknown(lost) {
		t.Errorf("a write of unknown outcome arrives as %q", lost.Outcome)
	}
	if !errors.Is(lost, fault.ErrTimeout) {
		t.Errorf("%v is no longer a time-out", lost)
	}
}

func TestProblemOfTheLeaderIsKept(t *testing.T) {
	leader := across(t, WriteProblemFromError(fault.Unknown(fault.ErrOverloaded)))
	follower := WriteProblemFromError(fmt.Errorf("asking the leader: %w", leader))
	if diff := cmp.Diff(leader, follower); diff != "" {
		t.Errorf("the follower changed it (-leader +follower):\n%s", diff)
	}
}

func TestBatchProblemHasAPosition(t *testing.T) {
	err := &operation.Error{Position: 0, Err: &registry.InvalidError{Field: "port", Reason: "is missing"}}
	p := across(t, WriteProblemFromError(err))
	if p.Position == nil || *p.Position != 0 {
		t.Errorf("the position is %v, want 0", p.Position)
	}
	if p.Code != CodeInvalidRequest || !strings.Contains(p.Detail, "operation 0: port") {
		t.Errorf("got %s: %s, want invalid_request with position and field", p.Code, p.Detail)
	}
}

func TestInternalErrorHidesDetails(t *testing.T) {
	p := ProblemFromError(errors.New("open /var/lib/muster/raft.db: input/output error"))
	if p.Code != CodeInternal || strings.Contains(p.Detail, "raft.db") {
		t.Errorf("got %s: %s, want internal without the path", p.Code, p.Detail)
	}
}

func TestParseProblemOfAProxy(t *testing.T) {
	p := ParseProblem(404, []byte("<html>\n  <body>no \xffsuch   page</body></html>"))
	if errors.Is(p, registry.ErrServiceNotFound) || errors.Is(p, registry.ErrCheckNotFound) {
		t.Errorf("a proxy's 404 is taken for a response of the registry: %v", p)
	}
	if p.Status != 404 || p.Detail != "<html> <body>no such page</body></html>" {
		t.Errorf("got status %d, detail %q, want 404 and the body on one line", p.Status, p.Detail)
	}
	if !fault.IsUnknown(p) {
		t.Error("the outcome must be unknown")
	}
	if long := ParseProblem(502, []byte(strings.Repeat("é", 1000))); len(long.Detail) > 210 {
		t.Errorf("an excerpt of %d bytes, want at most 210", len(long.Detail))
	}
}

func TestParsedProblemHasTheStatusOfTheResponse(t *testing.T) {
	p := ParseProblem(503, []byte(`{"code": "no_leader"}`))
	if p.Status != 503 || p.Error() != "No leader" {
		t.Errorf("got status %d, %q, want 503 and the title of the code", p.Status, p.Error())
	}
}

func FuzzReadProblem(f *testing.F) {
	f.Add(503, []byte(`{"code":"no_leader","detail":"x","outcome":"unknown","position":3}`))
	f.Add(502, []byte("Bad Gateway"))
	f.Fuzz(func(t *testing.T, status int, body []byte) {
		p := ParseProblem(status, body)
		if p.Status != status {
			t.Errorf("status %d became %d, want no change", status, p.Status)
		}
		_ = p.Error()
		if p.Code != "" && ErrorCode(p) != p.Code {
			t.Errorf("code %q became %q, want no change", p.Code, ErrorCode(p))
		}
	})
}
