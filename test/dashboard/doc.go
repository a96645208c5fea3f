// Package dashboard tests the dashboard in headless Chromium against real nodes. `scripts/long.sh dashboard` keeps a
// screenshot of each view and state. The tests are skipped without Chromium, except in CI. They run without the race
// detector, because the code under test is JavaScript.
package dashboard
