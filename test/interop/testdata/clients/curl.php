<?php
curl_exec(curl_init($argv[1]));
