package testutil

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Corruption is a change of one file: a flipped bit, or a truncation.
type Corruption struct {
	file   string // relative to the directory
	offset int64
	bit    byte // 0 if the file was truncated
	old    byte
}

func (c Corruption) String() string {
	if c.bit == 0 {
		return fmt.Sprintf("%s truncated to %d bytes", c.file, c.offset)
	}
	return fmt.Sprintf("byte %d of %s changed from %#02x to %#02x", c.offset, c.file, c.old, c.old^c.bit)
}

// Kind returns the name of the file and the kind of corruption, for statistics.
func (c Corruption) Kind() string {
	name := filepath.Base(c.file)
	if c.bit == 0 {
		return name + " truncated"
	}
	return name + " flipped"
}

// CorruptFile flips a bit of a random file of a data directory, or truncates the file. It prefers databases and bytes
// that are not zero, because most zero bytes of a bbolt file are unused.
func CorruptFile(t testing.TB, random *rand.Rand, dir string) Corruption {
	t.Helper()
	var files []string
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Name() == "quarantine":
			return fs.SkipDir
		case entry.Name() == "lock" || !entry.Type().IsRegular():
			return nil
		}
		files = append(files, path)
		if strings.HasSuffix(path, ".db") {
			files = append(files, path, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	path := files[random.IntN(len(files))]
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	c := Corruption{file: strings.TrimPrefix(path, dir+"/")}
	if len(content) == 0 {
		return c
	}
	c.offset = random.Int64N(int64(len(content)))
	if random.IntN(4) == 0 {
		content = content[:c.offset]
	} else {
		for range 50 {
			if content[c.offset] != 0 {
				break
			}
			c.offset = random.Int64N(int64(len(content)))
		}
		c.old, c.bit = content[c.offset], 1<<random.IntN(8)
		content[c.offset] ^= c.bit
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return c
}
