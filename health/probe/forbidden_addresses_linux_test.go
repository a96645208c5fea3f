package probe

import (
	"net/netip"
	"syscall"
	"testing"
)

// The test must not be parallel, because the limit applies to the whole process.
func TestLackOfFilesForbidsNoAddress(t *testing.T) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit) }()

	own := []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:7300")}
	guard := Guard{Own: func() []netip.AddrPort { return own }}
	err := guard.Check(netip.MustParseAddrPort("192.0.2.7:7300"))
	if err == nil {
		t.Fatal("the address is allowed, although it may belong to this machine")
	}
	if got := explain(err, &Target{}); got.Outcome != Error {
		t.Errorf("got %+v, want the outcome error", got)
	}
}
