package proxy

import (
	"net"
	"os"
	"testing"
)

func TestOwnUserIsAdmittedAtARealSocket(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	config := Config{HTTP: listener}
	if err := config.AdmitOnlyOwnUsers(true); err != nil || config.Admit == nil {
		t.Fatalf("got error %v, want that Admit is set", err)
	}

	caller, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer caller.Close()
	conn, err := listener.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := config.Admit(conn); err != nil {
		t.Errorf("the proxy's own user is refused: %v", err)
	}
	if !hasDescendantWithUser(os.Geteuid()) || hasDescendantWithUser(os.Geteuid()+1) {
		t.Error("want that only the user of this process is found among its descendants")
	}
}
