package io.farshore.hadoop;

import static io.farshore.hadoop.Deployment.configuration;
import static io.farshore.hadoop.Deployment.fresh;
import static io.farshore.hadoop.Deployment.read;
import static io.farshore.hadoop.Deployment.write;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertTrue;

import java.io.File;
import java.util.Arrays;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.IntWritable;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.mapreduce.Job;
import org.apache.hadoop.mapreduce.lib.input.FileInputFormat;
import org.apache.hadoop.mapreduce.lib.map.TokenCounterMapper;
import org.apache.hadoop.mapreduce.lib.output.FileOutputFormat;
import org.apache.hadoop.mapreduce.lib.reduce.IntSumReducer;
import org.junit.Test;

/** A job of Hadoop's local runner, with the volume as the default file system. */
public class MapReduceTest {
  @Test
  public void aJobCountsWordsInSeveralSplits() throws Exception {
    Configuration conf = configuration("block-size", "256k");
    conf.set("fs.defaultFS", Deployment.VOLUME.toString());
    conf.set("mapreduce.jobtracker.staging.root.dir", new File("staging").getAbsolutePath());
    conf.setInt("mapreduce.task.io.sort.mb", 8);
    FileSystem fs = FileSystem.get(conf);
    Path input = fresh();
    Path output = new Path(fresh(), "counts");
    Map<String, Integer> expected = new TreeMap<>();
    Random random = new Random(1);
    for (String name : Arrays.asList("a", "b")) {
      StringBuilder text = new StringBuilder();
      for (int count = 0; count < 80_000; count++) {
        String word = "word" + random.nextInt(500);
        expected.merge(word, 1, Integer::sum);
        text.append(word).append(count % 10 == 0 ? '\n' : ' ');
      }
      write(fs, new Path(input, name), text.toString());
    }

    Job job = Job.getInstance(conf);
    job.setMapperClass(TokenCounterMapper.class);
    job.setReducerClass(IntSumReducer.class);
    job.setOutputKeyClass(Text.class);
    job.setOutputValueClass(IntWritable.class);
    job.setNumReduceTasks(2);
    FileInputFormat.addInputPath(job, input);
    FileOutputFormat.setOutputPath(job, output);
    assertEquals(6, new org.apache.hadoop.mapreduce.lib.input.TextInputFormat().getSplits(job).size());
    assertTrue(job.waitForCompletion(false));

    Map<String, Integer> counted = new TreeMap<>();
    for (FileStatus part : fs.globStatus(new Path(output, "part-*"))) {
      for (String line : read(fs, part.getPath()).split("\n")) {
        assertNull(counted.put(line.split("\t")[0], Integer.valueOf(line.split("\t")[1])));
      }
    }
    assertEquals(expected, counted);
    assertTrue(fs.exists(new Path(output, "_SUCCESS")) && !fs.exists(new Path(output, "_temporary")));
  }
}
