// Package dashboard tests the dashboard in headless Chromium against real nodes. Outside CI, the
// tests are skipped if Chromium is not installed. They run without the race detector because the
// code under test is JavaScript.
//
// To run the tests and save screenshots in bin/screenshots, use:
//
//	scripts/long.sh dashboard
package dashboard
