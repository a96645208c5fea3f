package ports

import (
	"fmt"
	"net"
	"os"
	"testing"
)

func TestKeyGetsItsPortUnlessThatIsReservedOrOpen(t *testing.T) {
	if !canLock {
		t.Skip("only Linux keeps a port reserved")
	}
	choose := func() (int, func()) {
		t.Helper()
		port, release, err := Reserve(t.Context(), fmt.Sprint("process ", os.Getpid()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(release)
		return port, release
	}

	first, release := choose()
	if second, _ := choose(); second == first {
		t.Errorf("the port %d was chosen while it was reserved", first)
	}

	release()
	again, release := choose()
	if again != first {
		t.Errorf("got the port %d, want %d again", again, first)
	}

	application, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", again))
	if err != nil {
		t.Fatalf("an application can't open the reserved port: %v", err)
	}
	defer application.Close()
	release()
	if next, _ := choose(); next == again {
		t.Errorf("the port %d was chosen while it was open", again)
	}
}
