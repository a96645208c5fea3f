package cli

import (
	"testing"
)

func TestByteSizeFlag(t *testing.T) {
	for text, want := range map[string]ByteSize{
		"0": 0, "268435456": 256 << 20, "64KiB": 64 << 10, "256MiB": 256 << 20, "2 GiB": 2 << 30, "1TiB": 1 << 40,
		"16777215TiB": 16777215 << 40,
	} {
		var got ByteSize
		if err := got.Set(text); err != nil || got != want {
			t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "MiB", "-1", "5%", "16777216TiB", "1MiBs", "1,5GiB", "0x10"} {
		if err := new(ByteSize).Set(text); err == nil {
			t.Errorf("%q is accepted, want an error", text)
		}
	}
}
