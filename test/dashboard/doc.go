// Package dashboard tests the dashboard in headless Chromium against real nodes. `scripts/long.sh
// dashboard` saves a screenshot of each view and state. Outside CI, the tests are skipped if
// Chromium is not installed. They run without the race detector because the code under test is
// JavaScript.
package dashboard
