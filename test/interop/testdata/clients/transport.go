package main

import (
	"io"
	"log"
	"net/http"
	"os"
)

func main() {
	transport := &http.Transport{} // replaced by the guide's line
	response, err := (&http.Client{Transport: transport}).Get(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	io.Copy(os.Stdout, response.Body)
}
