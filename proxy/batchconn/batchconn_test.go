package batchconn

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

// However the data are written and read, all arrive in order before the close.
func TestAllDataArriveBeforeTheClose(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		someSizes := rapid.SampledFrom([]int{0, 1, 9, 16 << 10, batchSize - 1, batchSize, 2*batchSize + 1})
		sizes := rapid.SliceOfN(someSizes, 0, 8).Draw(t, "sizes")
		writePause := rapid.SampledFrom([]time.Duration{0, time.Hour}).Draw(t, "pause between writes")
		readDelay := rapid.SampledFrom([]time.Duration{0, linger / 2}).Draw(t, "delay of the reader")
		rapid.SyncTest(t, func(t *rapid.T) {
			near, far := net.Pipe()
			received := make(chan []byte)
			go func() {
				time.Sleep(readDelay)
				data, _ := io.ReadAll(far)
				received <- data
			}()
			conn := New(near)
			var want []byte
			var errs []error
			for n, size := range sizes {
				data := bytes.Repeat([]byte{byte(n)}, size)
				written, err := conn.Write(data)
				errs = append(errs, err)
				want = append(want, data[:written]...)
				clear(data) // The caller may reuse its buffer.
				time.Sleep(writePause)
			}
			err := errors.Join(append(errs, conn.Close())...)
			if got := <-received; err != nil || !bytes.Equal(got, want) {
				t.Errorf("got %d bytes and the error %v, want the %d bytes that were written", len(got), err, len(want))
			}
			if _, err := conn.Write([]byte("late")); !errors.Is(err, net.ErrClosed) {
				t.Errorf("a write after the close returned %v, want net.ErrClosed", err)
			}
		})
	})
}

func TestLoneWriteLeavesAtOnceAndLaterOnesTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe() // A read of a pipe returns the data of one write.
		conn, start := New(near), time.Now()
		for _, part := range []string{"a", "b", "c", "d"} {
			_, _ = io.WriteString(conn, part)
			synctest.Wait()
		}
		buffer := make([]byte, 10)
		for _, want := range []string{"a", "bcd"} {
			if n, err := far.Read(buffer); string(buffer[:n]) != want {
				t.Errorf("read %q and the error %v, want %q", buffer[:n], err, want)
			}
		}
		if waited := time.Since(start); waited > 0 {
			t.Errorf("the data have waited for %v, want no timer", waited)
		}
		if synctest.Wait(); conn.next != nil || conn.sending {
			t.Error("the idle connection has a buffer or a goroutine, want neither")
		}
	})
}

func TestWriteWaitsForThePeerUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _ := net.Pipe()
		conn := New(near)
		_ = conn.SetWriteDeadline(time.Now().Add(time.Minute))
		n, err := conn.Write(make([]byte, 10*batchSize))
		if n > 2*batchSize || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d bytes with the error %v, want at most two batches and a timeout", n, err)
		}
	})
}

func TestCloseGivesUpOnAPeerThatDoesNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _ := net.Pipe()
		conn, start := New(near), time.Now()
		_, _ = io.WriteString(conn, "unread")
		if err := conn.Close(); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != linger {
			t.Errorf("got %v after %v, want a timeout after %v", err, time.Since(start), linger)
		}
	})
}

func TestFailedWriteIsReportedAndLeavesTheReaderAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		conn := New(near)
		_ = conn.SetWriteDeadline(time.Now())
		_, _ = io.WriteString(conn, "lost")
		flushErr := conn.Flush()

		_ = conn.SetWriteDeadline(time.Time{}) // Later data must not follow the gap.
		_, writeErr := io.WriteString(conn, "later")
		if !errors.Is(flushErr, os.ErrDeadlineExceeded) || !errors.Is(writeErr, os.ErrDeadlineExceeded) {
			t.Errorf("Flush returned %v and Write %v, want the error of the failed write", flushErr, writeErr)
		}
		go func() {
			_, _ = io.WriteString(far, "last words")
			_ = far.Close()
		}()
		if got, err := io.ReadAll(conn); string(got) != "last words" {
			t.Errorf("read %q and the error %v, want the last words", got, err)
		}
	})
}
