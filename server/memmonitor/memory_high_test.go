package memmonitor

import (
	"testing"
	"testing/fstest"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestMemoryHighLimitsTheAvailableMemory(t *testing.T) {
	const unit = "0::/system.slice/muster.service\n"
	for name, test := range map[string]struct {
		cgroup, ofRoot, ofSlice, ofUnit string
		want                            uint64
	}{
		"no cgroups":           {want: 1000},
		"cgroup v1":            {cgroup: "4:memory:/system.slice\n", ofSlice: "1\n", want: 1000},
		"no limit":             {cgroup: unit, ofSlice: "max\n", ofUnit: "max\n", want: 1000},
		"a limit of the unit":  {cgroup: unit, ofSlice: "max\n", ofUnit: "500\n", want: 500},
		"a limit of the slice": {cgroup: unit, ofSlice: "300\n", ofUnit: "500\n", want: 300},
		"a lower MemoryMax":    {cgroup: unit, ofUnit: "2000\n", want: 1000},
		"a container":          {cgroup: "0::/\n", ofRoot: "200\n", want: 200},
	} {
		root := fstest.MapFS{
			"proc/self/cgroup":                                      {Data: []byte(test.cgroup)},
			"sys/fs/cgroup/memory.high":                             {Data: []byte(test.ofRoot)},
			"sys/fs/cgroup/system.slice/memory.high":                {Data: []byte(test.ofSlice)},
			"sys/fs/cgroup/system.slice/muster.service/memory.high": {Data: []byte(test.ofUnit)},
		}
		if got, err := belowMemoryHigh(root, memlimit.Limit(1000))(); got != test.want || err != nil {
			t.Errorf("%s: got %d and %v, want %d", name, got, err, test.want)
		}
	}
}
