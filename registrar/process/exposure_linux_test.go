package process

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestExposureOfRealSockets(t *testing.T) {
	application := netip.MustParseAddrPort(testutil.FreeAddress(t))
	check := ExposureCheck{Application: application}
	metadata := map[string]string{"version": "1"}
	instance := registry.Instance{Metadata: metadata}
	listen := func(address string) net.Listener {
		listener, err := net.Listen("tcp4", address)
		if err != nil {
			t.Fatal(err)
		}
		return listener
	}

	if err := check.Run(&instance, false); err == nil || errors.Is(err, ErrExposed) {
		t.Errorf("before the child listens: got %v, want an error that allows a retry", err)
	}

	loopback := listen(application.String())
	if err := errors.Join(check.Run(&instance, false), loopback.Close()); err != nil {
		t.Errorf("on loopback: %v", err)
	}

	wildcard := fmt.Sprintf("0.0.0.0:%d", application.Port())
	defer listen(wildcard).Close()
	if err := check.Run(&instance, false); !errors.Is(err, ErrExposed) {
		t.Errorf("on all addresses: got %v, want ErrExposed", err)
	}
	if err := check.Run(&instance, true); err != nil || instance.Metadata[api.ExposedKey] != wildcard {
		t.Errorf("with plaintext: got %v and %v, want %s in the metadata", err, instance.Metadata, wildcard)
	}
	if len(metadata) != 1 {
		t.Errorf("the caller's metadata was changed to %v", metadata)
	}
}
