package traffic

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestUnusedServicesMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Counter
		for n := range maxServices {
			c.AddCall(fmt.Sprint("s", n), 0, false)
		}
		c.TakeReports("shop")
		time.Sleep(forgetUnused + time.Second)
		c.TakeReports("shop")
		if c.AddCall("payments", 0, false); len(c.TakeReports("shop")) != 1 {
			t.Error("a call to a new service is not counted")
		}
	})
}
