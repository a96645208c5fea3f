import axios from "axios";

const response = await axios.get(process.argv[2]);
console.log(response.data);
