package doctor

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/escape"
)

const (
	// tokenWarningPeriod is how long before and after its expiry a token causes a warning. An expired
	// token stays listed until it is revoked, and many are meant to expire, so the warning must end.
	tokenWarningPeriod = 7 * 24 * time.Hour

	// replacedTokenNote is how long the expiry of a token that has a successor causes a note.
	replacedTokenNote = 24 * time.Hour
)

// checkTokens warns if the last token with a name expires soon, or has just expired. The nodes do
// not know whether a successor was deployed, so the expiry of its predecessor is worth a note.
func (s *survey) checkTokens() (f findings) {
	if !s.isSecure() {
		return f.orOK("tokens are not in use: the cluster is insecure")
	}
	if s.tokensErr != nil {
		return skipUnread("the tokens", s.tokensErr)
	}

	last := map[string]api.Token{} // by name
	for _, t := range s.tokens {
		if other, found := last[t.Name]; !found || outlasts(t, other) {
			last[t.Name] = t
		}
	}
	expiring := slices.DeleteFunc(slices.Collect(maps.Values(last)), func(t api.Token) bool {
		return time.Until(t.ExpiresAt).Abs() > tokenWarningPeriod
	})
	slices.SortFunc(expiring, func(a, b api.Token) int { return a.ExpiresAt.Compare(b.ExpiresAt) })
	for _, t := range expiring {
		problem := "token %s for %s expires at %s"
		advice := "Create a new token with '" + escape.Command("muster token create %s", t.Name) +
			"' and deploy it to the client."
		if hasExpired(t) {
			problem = "token %s for %s expired at %s: " + costOfExpiry(t)
			advice += " If it is no longer needed, run '" + escape.Command("muster token revoke %s", t.ID) + "'."
		}
		f.add(Warning, "", fmt.Sprintf(problem, t.ID, t.Name, t.ExpiresAt.Local().Format(time.DateTime)), advice)
	}
	f = f.limited("tokens that have expired or expire soon", "Run 'muster token list' to see all tokens.")

	var replaced []string
	for _, t := range s.tokens {
		isRecent := hasExpired(t) && time.Since(t.ExpiresAt) < replacedTokenNote
		if isRecent && !hasExpired(last[t.Name]) {
			replaced = append(replaced, t.ID+" for "+t.Name)
		}
	}
	if len(replaced) > 0 {
		f.add(Note, "", "these tokens expired in the last 24 hours, so clients that have not switched to their "+
			"successors are refused: "+listOf(replaced), "")
	}
	return f.orOK("no tokens need to be replaced in the next 7 days")
}

func hasExpired(t api.Token) bool { return !t.ExpiresAt.IsZero() && !time.Now().Before(t.ExpiresAt) }

func outlasts(t, other api.Token) bool {
	if other.ExpiresAt.IsZero() {
		return false
	}
	return t.ExpiresAt.IsZero() || t.ExpiresAt.After(other.ExpiresAt)
}

// costOfExpiry says what no longer works for the clients that use a token.
func costOfExpiry(t api.Token) string {
	if len(t.Permissions.Write) > 0 {
		return "its clients' registrations, heartbeats and reads are refused, so their instances drop out of discovery"
	}
	return "all requests of its clients are refused, so they no longer learn of changes"
}
