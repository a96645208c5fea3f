package proxy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProhibitedAddresses(t *testing.T) {
	for _, local := range []string{"127.0.0.1", "192.0.2.7"} {
		g := newAddressGuard(func(context.Context) (string, error) { return local, nil })
		g.run(expired(t))
		for addresses, wantProhibited := range map[string]bool{
			"127.0.0.1 127.9.9.9 ::1 ::ffff:127.0.0.1 0.0.0.0 :: ::1%lo":    local != "127.0.0.1",
			"169.254.169.254 fe80::1%eth0 fd00:ec2::254 64:ff9b::a9fe:a9fe": true,
			"192.0.2.7 10.0.0.7 fd00::7":                                    false,
		} {
			for address := range strings.FieldsSeq(addresses) {
				err := g.check(t.Context(), netip.MustParseAddr(address))
				if errors.Is(err, errProhibited) != wantProhibited {
					t.Errorf("%s from %s: got %v, want it prohibited: %t", address, local, err, wantProhibited)
				}
			}
		}
	}
}

func TestLoopbackFollowsTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := make(chan string, 1)
		g := newAddressGuard(func(ctx context.Context) (string, error) {
			select {
			case local := <-answers:
				return local, nil
			case <-ctx.Done():
				return "", ctx.Err()
			}
		})
		go g.run(t.Context())
		want := func(text string) {
			t.Helper()
			synctest.Wait()
			if err := g.check(t.Context(), netip.IPv6Loopback()); !strings.Contains(fmt.Sprint(err), text) {
				t.Errorf("got %v, want %s", err, text)
			}
		}

		want("failed to check the cluster's address")
		answers <- "127.0.0.1"
		time.Sleep(guardRetryInterval)
		want("<nil>")
		answers <- "192.0.2.7"
		time.Sleep(guardRefreshInterval)
		want("this machine's address is 192.0.2.7")
	})
}
