wget -nv -O - "$1"
